"""Runs, lists, enters, reads and removes a container with docker-py. The argument is its name."""

import sys

import docker

name = sys.argv[1]
client = docker.from_env(version="auto")

assert client.containers.run("busybox", ["echo", "once"], remove=True) == b"once\n"

script = "echo out; echo err >&2; exec sleep 600"
container = client.containers.run("busybox", ["sh", "-c", script], name=name, labels={"client": name}, detach=True)
listed = client.containers.list(filters={"label": f"client={name}"})
assert [(it.id, it.name, it.status) for it in listed] == [(container.id, name, "running")], listed

# docker-py loses output that arrives together with the response headers, so one attempt proves little.
for attempt in range(5):
    result = container.exec_run(["sh", "-c", f"echo {attempt}; exit 3"])
    assert (result.exit_code, result.output) == (3, f"{attempt}\n".encode()), result

assert next(container.logs(stderr=False, stream=True)) == b"out\n"
assert next(container.logs(stdout=False, stream=True)) == b"err\n"

container.remove(force=True)
try:
    container.reload()
    sys.exit("the container still exists")
except docker.errors.NotFound:
    pass
