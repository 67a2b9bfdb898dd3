"""The laptops on which day.py works: this machine itself, or Wine on Linux."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

TIMEOUT_S = 120
Process = subprocess.Popen[bytes]


class Laptop:
    """A user's empty home on this machine. None of the caller's addresses and tokens reach its programs."""

    is_windows = sys.platform == "win32"
    is_wine = False

    def __init__(self, work: Path, client: Path, helpers: Path) -> None:
        self.bin = work / "my programs"
        self.code = work / "my cödé"
        self.home = work / "home"
        for folder in (self.bin, self.code, self.home):
            folder.mkdir()

        suffix = ".exe" if self.is_windows else ""
        self.launcher: list[str] = []
        self.client = self.bin / f"conclave{suffix}"
        shutil.copy(client, self.client)
        shutil.copy(helpers / f"app{suffix}", self.bin)
        # Node.js brings both scripts, also on Windows.
        (self.bin / "npm.cmd").write_bytes(b'@"%~dp0app.exe" %*\r\n')
        self.write_script("npm", 'app "$@"; exit')

        kept = {name: value for name, value in os.environ.items() if name.upper() in ("SYSTEMROOT", "COMSPEC", "PATHEXT", "TEMP", "TMP")}
        self.variables = kept | {
            "PATH": f"{self.bin}{os.pathsep}{os.environ['PATH']}",
            "USERPROFILE" if sys.platform == "win32" else "HOME": str(self.home),
            "LANG": "C.UTF-8",
        }

    def write_script(self, name: str, line: str) -> None:
        (self.bin / name).write_bytes(f"#!/bin/sh\n{line}\n".encode())
        (self.bin / name).chmod(0o755)

    def path(self, path: Path) -> str:
        """Spells a path as the client does."""
        return str(path)

    def command(self, *arguments: str) -> list[str]:
        return [*self.launcher, str(self.client), *arguments]

    def run(self, command: list[str], stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(command, input=stdin, cwd=self.code, env=self.variables, capture_output=True, timeout=TIMEOUT_S, check=False)

    def start(self, *arguments: str) -> tuple[Process, Callable[[], object]]:
        """Starts the client at a terminal. The returned function types Ctrl-C there."""
        command = self.command(*arguments)
        if sys.platform == "win32":
            # Ctrl-C would reach this script too, so Ctrl-Break stands in for it.
            process = subprocess.Popen(command, cwd=self.code, env=self.variables, creationflags=subprocess.CREATE_NEW_PROCESS_GROUP)
            return process, lambda: process.send_signal(signal.CTRL_BREAK_EVENT)

        keyboard, terminal = os.openpty()
        at_terminal = [sys.executable, "-c", "import os, sys; os.login_tty(os.dup(0)); os.execvp(sys.argv[1], sys.argv[1:])"]
        process = subprocess.Popen([*at_terminal, *command], stdin=terminal, cwd=self.code, env=self.variables)
        # The terminal stays open, so that no hang-up ends the processes that the client has left behind.
        threading.Thread(target=discard_output, args=[keyboard], daemon=True).start()
        return process, lambda: os.write(keyboard, b"\x03")

    def end(self, process: Process) -> None:
        """Ends the client alone, as an editor's stop button does."""
        process.terminate()

    def close(self) -> None:
        pass


def discard_output(terminal: int) -> None:
    try:
        while os.read(terminal, 4096):
            pass
    except OSError:
        pass


class Wine(Laptop):
    """Windows programs in the Wine installation `prefix`. Its git is Linux's, behind wine_git.rs.

    Only a run on Windows can judge that files are private (Wine's `icacls` does nothing), Git for Windows and its shell, the real
    `cmd.exe`, exit codes above 255, and Ctrl-Break. No run tries the real `npm.cmd`, hook managers, hidden prompts, the line of
    progress, Windows PowerShell 5.1, the browser of an OIDC login, Windows' store of CAs, or `conclave ssh`.
    """

    is_windows = True
    is_wine = True

    def __init__(self, work: Path, client: Path, helpers: Path, prefix: Path) -> None:
        super().__init__(work, client, helpers)
        self.prefix = prefix
        self.launcher = ["wine"]
        shutil.copy(helpers / "wine-git.exe", self.bin / "git.exe")
        shutil.copy(helpers / "bcryptprimitives.dll", self.bin)
        # Linux's shell cannot start the Windows program, so a hook falls back on the PATH.
        self.client.chmod(0o644)
        self.write_script("conclave", f'exec {shlex.join(self.command())} "$@"')

        self.git = ThreadingTCPServer(("127.0.0.1", 0), self.git_handler())
        threading.Thread(target=self.git.serve_forever, daemon=True).start()
        self.variables |= {
            "WINEPREFIX": str(prefix),
            "WINEPATH": self.path(self.bin),
            "WINEDEBUG": "-all",
            # Without this, a new installation offers to download .NET and a browser.
            "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",
            "LINUX_GIT": f"127.0.0.1:{self.git.server_address[1]}",
        }

        # Wine's own processes are started first, so that they do not inherit the pipes of a command.
        prefix.mkdir(parents=True, exist_ok=True)
        for command in (["wineserver", "--persistent"], ["wine", "wineboot"]):
            subprocess.run(command, env=self.variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
        self.home = self.linux_path(self.run(["wine", "cmd", "/c", "echo", "%USERPROFILE%"]).stdout.decode().strip())
        (self.home / ".vault-token").unlink(missing_ok=True)
        shutil.rmtree(self.home / "AppData/Local/conclave", ignore_errors=True)

    def path(self, path: Path) -> str:
        return "Z:" + str(path).replace("/", "\\")

    def linux_path(self, path: str) -> Path:
        return (self.prefix / "dosdevices" / path[:2].lower()).resolve() / path[3:].replace("\\", "/")

    def end(self, process: Process) -> None:
        self.run(["wine", "taskkill", "/f", "/im", "conclave.exe"])

    def close(self) -> None:
        self.git.shutdown()
        # This ends the processes of this installation alone.
        self.run(["wineserver", "--kill"])

    def git_handler(self) -> type[StreamRequestHandler]:
        wine = self

        def for_linux(word: str) -> str:
            return str(wine.linux_path(word)) if re.match(r"[A-Z]:[/\\]", word) else word

        class Handler(StreamRequestHandler):
            def handle(self) -> None:
                request = json.loads(self.rfile.readline())
                # Git for Windows runs each hook that exists.
                for hook in wine.code.glob(".git/hooks/pre-*"):
                    hook.chmod(0o755)

                passed = {name: for_linux(value) for name, value in request["variables"].items() if name.startswith(("GIT_", "CONCLAVE_HOOK"))}
                with socket.create_connection(("127.0.0.1", request["port"])) as stream:
                    git = subprocess.run(
                        ["git", *map(for_linux, request["arguments"])],
                        cwd=for_linux(request["folder"]),
                        env=wine.variables | passed,
                        stdin=stream.fileno(),
                        stdout=stream.fileno(),
                        stderr=subprocess.PIPE,
                        check=False,
                    )
                    stream.shutdown(socket.SHUT_WR)
                self.wfile.write(json.dumps([git.returncode, git.stderr.decode(errors="replace")]).encode())

        return Handler
