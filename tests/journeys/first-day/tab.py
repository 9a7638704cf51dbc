"""Usage: tab.py SHELL LINE. Types a line and Tab on a terminal, and prints the line as the shell has completed it."""

import os
import pty
import re
import sys

shell, line = sys.argv[1:]
arguments, setup = {
    "bash": (["--norc"], "source <(acpctl completion bash)"),
    "zsh": (["--no-rcs"], "bindkey -e; autoload compinit; compinit -D -u; source <(acpctl completion zsh)"),
}[shell]

pid, terminal = pty.fork()
if pid == 0:
    os.execvpe(shell, [shell, *arguments, "-i"], {**os.environ, "TERM": "xterm", "PS1": "started> "})


def read_until(pattern):
    screen = ""
    while not (found := re.search(pattern, screen)):
        screen += os.read(terminal, 4096).decode(errors="replace")
    return found


read_until("started> ")
os.write(terminal, f"{setup}; PS1=ready'> '\n".encode())
read_until("ready> ")
# Ctrl-A goes to the start of the line, which thereby becomes the arguments of echo.
os.write(terminal, f"{line}\t\x01echo completed''= \n".encode())
print(read_until(r"completed= (.*?)\r?\n")[1])
os.close(terminal)
os.waitpid(pid, 0)
