"""A real nginx on a free local port. Its proxy settings are the defaults."""

import socket
import subprocess
from contextlib import contextmanager, suppress

import pytest

from tests.programs import needed

CONFIGURATION = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port};
        location {prefix} {{
            proxy_pass {upstream};
            {directives}
        }}
    }}
}}
"""


def reserved(port=0):
    """Return a socket that refuses connections, and keeps its port from strangers."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", port))
    return holder


@contextmanager
def nginx(folder, upstream, prefix="/", directives=""):
    """Serve the URL `upstream` below `prefix`; yield the new URL."""
    command = [needed("nginx"), "-p", folder, "-c", "nginx.conf"]
    with reserved() as holder:
        port = holder.getsockname()[1]
        configuration = CONFIGURATION.format(
            port=port, prefix=prefix, upstream=upstream, directives=directives
        )
        (folder / "nginx.conf").write_text(configuration)
        with subprocess.Popen(command) as process:
            try:
                while not (folder / "nginx.pid").exists():  # it listens by then
                    with suppress(subprocess.TimeoutExpired):
                        pytest.fail(f"nginx has ended with {process.wait(0.02)}")
                yield f"http://127.0.0.1:{port}{prefix}"
            finally:
                process.kill()
