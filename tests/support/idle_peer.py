"""Holds idle TCP connections, and reports what it sees of them.

Without arguments it is the server. With them, it sends that command to the server on its own machine.
"""

import json
import select
import socket
import sys
import time

PORT, CONTROL_PORT = 9000, 9001
PATIENCE_SECONDS = 60

connections = {}


def connect(host):
    connections["opened"] = socket.create_connection((host, PORT))
    connections["opened"].recv(1)


def look(seconds):
    deadline = time.monotonic() + float(seconds)
    return {name: await_event(connection, deadline) for name, connection in connections.items()}


def await_event(connection, deadline):
    if not select.select([connection], [], [], max(0, deadline - time.monotonic()))[0]:
        return "silent"
    try:
        return "data" if connection.recv(1) else "closed"
    except ConnectionResetError:
        return "reset"


def speak(seconds):
    for connection in connections.values():
        connection.send(b"?")
    return look(seconds)


def resolve(name):
    try:
        return socket.gethostbyname(name)
    except socket.gaierror:
        return None


def serve():
    listener = socket.create_server(("", PORT))
    control = socket.create_server(("127.0.0.1", CONTROL_PORT))
    while True:
        if listener in select.select([listener, control], [], [])[0]:
            connections["accepted"] = listener.accept()[0]
            connections["accepted"].send(b"!")
            continue
        with control.accept()[0] as caller:
            command, *arguments = json.loads(caller.recv(1000))
            caller.sendall(json.dumps(globals()[command](*arguments)).encode())


def ask(words):
    for _ in range(10 * PATIENCE_SECONDS):
        try:
            with socket.create_connection(("127.0.0.1", CONTROL_PORT)) as server:
                server.sendall(json.dumps(words).encode())
                return server.recv(1000).decode()
        except ConnectionRefusedError:
            time.sleep(0.1)
    sys.exit("the server does not listen")


if __name__ == "__main__":
    print(ask(sys.argv[1:]) if sys.argv[1:] else serve())
