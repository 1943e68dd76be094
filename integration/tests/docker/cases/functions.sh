# Functions for the commands of cases. Each command runs in its own shell, in a directory that the case keeps.
#
# $N is a name that no other case uses. Objects whose name contains it are removed afterwards.
# $SOCKET is the socket under test without the recording proxy, and $ENGINES are the sockets of the real engines.

# await SCRIPT: repeats the script until it succeeds. Its output and its calls are not recorded.
await() {
    until (DOCKER_HOST=unix://$SOCKET && eval "$1") >/dev/null 2>&1; do sleep 0.1; done
}

# await_log CONTAINER TEXT
await_log() { await "docker logs $1 2>&1 | grep -q '$2'"; }

# await_state CONTAINER TEMPLATE VALUE
await_state() { await "[ \"\$(docker container inspect -f '$2' $1)\" = '$3' ]"; }

# show CONTAINER FIELD...: prints fields of `docker inspect` as JSON.
show() {
    container=$1 && shift
    docker container inspect -f "$(printf '{{json %s}} ' "$@")" "$container"
}

# applied CONTAINER FIELD...: like `show`, but asks the engine that has the container. The cluster returns most
# settings as they were sent, which does not prove that they reached the engine.
applied() {
    for engine in $ENGINES; do
        (DOCKER_HOST=unix://$engine && show "$@") 2>/dev/null | grep . && return
    done
}

# api METHOD PATH [JSON]: prints the status of a call, and leaves the response in the file `body`.
api() {
    curl -sS -o body -w '%{http_code}\n' --unix-socket "${DOCKER_HOST#unix://}" -g -X "$1" "http://docker$2" \
        ${3:+-H Content-Type:application/json -d "$3"}
}

# fetch CONTAINER PORT: prints the page that a container serves on a published port.
fetch() {
    address=$(docker port "$1" "$2" | head -n 1)
    await "curl -fsS -m 2 -o page http://$address/" && cat page
}

login() { echo secret | docker login --username ann --password-stdin localhost:5000 2>/dev/null; }

# Scripts for containers. SERVE answers on port 80. TRAP reports signals, and exits after all but HUP.
SERVE='echo served >/tmp/index.html; exec httpd -f -h /tmp'
TRAP='trap "echo HUP" HUP; trap "echo TERM; exit 7" TERM; trap "echo USR1; exit 8" USR1; echo ready
      while :; do sleep 600 & wait; done'

# Flags for services. IDLE starts no task. LIVE starts tasks that are quick to verify and to stop, and that need no
# IPVS in a real swarm.
IDLE="--name $N --detach --no-resolve-image --replicas 0"
LIVE="--name $N --no-resolve-image --endpoint-mode dnsrr --stop-signal KILL --update-monitor 300ms"

# service FIELD...: prints fields of `docker service inspect $N` as JSON. The others begin deeper in the service.
service() { docker service inspect -f "$(printf '{{json %s}} ' "$@")" $N; }
task_spec() { service $(printf '.Spec.TaskTemplate%s ' "$@"); }
container_spec() { task_spec $(printf '.ContainerSpec%s ' "$@"); }

# await_tasks SERVICE STATE COUNT
await_tasks() { await "[ \$(docker service ps --format '{{.CurrentState}}' $1 | grep -c '^$2') = $3 ]"; }

# container_of SERVICE: prints the id of the container of the service's first running task.
container_of() (
    DOCKER_HOST=unix://$SOCKET
    task=$(docker service ps -q -f desired-state=running "$1" | head -n 1)
    docker inspect --type task -f '{{.Status.ContainerStatus.ContainerID}}' "$task"
)

# outcome COMMAND...: runs a command that draws progress bars, and prints only the lines that do not depend on timing.
outcome() {
    "$@" >progress
    code=$?
    grep '^overall progress: [0-9]' progress | tail -n 1
    grep '^verify: Service\|^job complete' progress | sort -u
    return $code
}

# anonymous COMMAND...: runs a command, and masks the name and the address of the node in its output.
anonymous() {
    "$@" >named
    code=$?
    node=$(DOCKER_HOST=unix://$SOCKET docker node inspect -f '{{.Description.Hostname}}' self)
    sed "s/\b$node\b/<host>/g; s/127\.0\.0\.1/<node>/g" named
    return $code
}

# compose_file LINE...: writes `stack.yml`.
compose_file() { printf '%s\n' 'version: "3.9"' "$@" >stack.yml; }
DEPLOY='--detach=true --resolve-image never --compose-file stack.yml'
