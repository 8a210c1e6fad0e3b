"""The settings of a node, from a file, environment variables and arguments.

One table declares each setting, with its key, variable, option, default and check.
Arguments override the environment, which overrides the file. A relative path in the file
starts at the file's folder.

An unknown key or variable is an error, since a misspelt name would leave the default in
force. All wrong settings are reported at once, each with its place. Secrets are never among
the settings that can be listed.
"""
