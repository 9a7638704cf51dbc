"""A mail server that stores messages in the directory `mail`. It refuses the client whose address is in the file `refused`."""

import pathlib

from aiosmtpd.handlers import Mailbox


class Handler(Mailbox):
    """For `python3 -m aiosmtpd --class`."""

    async def handle_RCPT(self, server, session, envelope, address, options):
        """Accepts or refuses a recipient."""
        if session.peer[0] in pathlib.Path("refused").read_text().split():
            return "554 5.7.1 Client host rejected"
        envelope.rcpt_tos.append(address)
        return "250 OK"
