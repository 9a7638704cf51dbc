"""A slow or broken line between a browser and a server: a proxy that passes TLS on as it is."""

import asyncio
import contextlib
import socket
import threading

# Number of bytes that are forwarded at once. It is small, so that a slow line is shared fairly.
PIECE = 2048
# What sockets hold besides: the kernel's usual megabytes would be minutes on a slow line.
BUFFER = 16 * 1024


def narrow():
    """A socket with small buffers."""
    made = socket.socket()
    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
        made.setsockopt(socket.SOL_SOCKET, option, BUFFER)
    return made


class Line:
    """Listens at a port of its own and passes everything on to another one."""

    def __init__(self, to=9943, kilobits=None, delay_s=0.0):
        self.to, self.kilobits, self.delay_s = to, kilobits, delay_s
        self.is_whole = True
        # Time when each direction is free again.
        self.free_at = {"up": 0.0, "down": 0.0}
        self.open, self.port = set(), 0
        self.loop, ready = asyncio.new_event_loop(), threading.Event()
        threading.Thread(target=self.run, args=(ready,), daemon=True).start()
        assert ready.wait(10)

    @property
    def origin(self):
        """Where a browser finds the server."""
        return f"https://localhost:{self.port}"

    def run(self, ready):
        """Serves until the process ends."""
        asyncio.set_event_loop(self.loop)
        # Connections that are open when the process ends are no errors.
        self.loop.set_exception_handler(lambda _loop, _context: None)
        listener = narrow()
        listener.bind(("127.0.0.1", 0))
        self.port = listener.getsockname()[1]
        self.loop.run_until_complete(asyncio.start_server(self.join, sock=listener, limit=BUFFER))
        ready.set()
        self.loop.run_forever()

    async def join(self, reader, writer):
        """Joins a connection of the browser with one to the server."""
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            far = narrow()
            far.setblocking(False)
            await self.loop.sock_connect(far, ("127.0.0.1", self.to))
            far_reader, far_writer = await asyncio.open_connection(sock=far, limit=BUFFER)
            both = {writer, far_writer}
            self.open |= both
            await asyncio.gather(self.pump(reader, far_writer, "up"), self.pump(far_reader, writer, "down"))
            self.open -= both
        # If the server is not there, the browser must not wait for it.
        writer.close()

    async def pump(self, reader, writer, way):
        """Passes one direction on, as fast as the line is."""
        # What is on its way keeps its delay, and does not hold up what follows.
        coming = asyncio.Queue(256)
        asyncio.ensure_future(self.deliver(coming, writer))
        with contextlib.suppress(OSError):
            while piece := await reader.read(PIECE):
                now = self.loop.time()
                if self.kilobits:
                    self.free_at[way] = max(now, self.free_at[way]) + len(piece) * 8 / self.kilobits / 1000
                    await asyncio.sleep(self.free_at[way] - now)
                await coming.put((self.loop.time() + self.delay_s, piece))
        await coming.put(None)

    async def deliver(self, coming, writer):
        """Gives each piece to the other side when it has arrived; nothing while the line is cut."""
        with contextlib.suppress(OSError):
            while due := await coming.get():
                at, piece = due
                await asyncio.sleep(at - self.loop.time())
                while not self.is_whole:
                    await asyncio.sleep(0.05)
                writer.write(piece)
                await writer.drain()
        writer.close()

    def cut(self):
        """Nothing gets through any more, and nobody is told."""
        self.is_whole = False

    def mend(self):
        """All gets through again, also what was sent meanwhile."""
        self.is_whole = True

    def reset(self):
        """Ends all connections that are open, as a router does that has forgotten them."""
        self.loop.call_soon_threadsafe(lambda: [writer.transport.abort() for writer in self.open])
