"""Text as people type and read it.

Input is accepted in the forms that editors and shells give it, such as other line ends or
quotes around a value. What has two meanings is not guessed. Output escapes control
characters and masks passwords.

Each such rule stands here once, so files, commands, logs and the dashboard agree.
"""
