"""Offers a PostgreSQL server on loopback, through connections that can die without a reset."""

import ctypes
import select
import socket
import struct
from contextlib import suppress
from threading import Thread

SO_ATTACH_FILTER = 26
_DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))  # ret #0


def _silence(near):
    """Let Linux drop all packets for a socket, so that it acknowledges none. It needs no rights."""
    program = struct.pack("HP", 1, ctypes.addressof(_DROP_ALL))
    near.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


class Relay:
    """New connections always work, as they do after a failover.

    Attributes:
        lose_answers: A connection that sends one of these texts dies just after the server has
            got it. Each text counts once.
    """

    def __init__(self, path):
        self._path, self.lose_answers = str(path), []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._nears, self._fars, self._silent, self._threads = [], [], set(), []
        self._accepting = Thread(target=self._accept)

    def __enter__(self):
        self._accepting.start()
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        for end in *self._nears, *self._fars:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        for end in self._listener, *self._nears, *self._fars:
            end.close()

    def forget_connections(self):
        for near in [*self._nears]:
            self._forget(near)

    def _forget(self, near):
        self._silent.add(near)
        _silence(near)

    def _accept(self):
        with suppress(OSError):
            while True:
                near, far = self._listener.accept()[0], socket.socket(socket.AF_UNIX)
                self._nears.append(near), self._fars.append(far)
                near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                far.connect(self._path)
                self._threads.append(Thread(target=self._copy, args=(near, far)))
                self._threads[-1].start()

    def _copy(self, near, far):
        ends, poll = {end.fileno(): end for end in (near, far)}, select.poll()
        poll.register(near, select.POLLIN), poll.register(far, select.POLLIN)
        with suppress(OSError):
            while data := (source := ends[poll.poll()[0][0]]).recv(1 << 16):
                if near in self._silent:
                    return
                for text in [it for it in self.lose_answers if it in data]:
                    self.lose_answers.remove(text)
                    self._forget(near)
                (far if source is near else near).sendall(data)
        for end in () if near in self._silent else (near, far):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
