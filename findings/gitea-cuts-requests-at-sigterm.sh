#!/bin/bash
# At SIGTERM, Gitea 1.25.5 closes a request that is in progress at once, although GRACEFUL_HAMMER_TIME allows it 60 s.
# The request here is a login form whose body arrives two seconds after its headers.
#
# Needs: micromamba, git, curl, python3, and the free port 3947. About a minute.
set -eu
work=$(mktemp -d); gitea=
trap '[ -z "$gitea" ] || kill -9 "$gitea" 2> /dev/null || true; rm -rf "$work"' EXIT
micromamba create -qy -p "$work/env" -c conda-forge gitea=1.25.5 > /dev/null
cat > "$work/app.ini" <<I
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
WORK_PATH = $work
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = 3947
DISABLE_SSH = true
GRACEFUL_HAMMER_TIME = 60s
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
I
HOME=$work USER=$(id -un) "$work/env/bin/gitea" --config "$work/app.ini" web > "$work/log" 2>&1 & gitea=$!
timeout 60 sh -c 'until curl -sfo /dev/null http://127.0.0.1:3947/; do sleep 0.5; done'
found=$(python3 - "$gitea" <<'P'
import http.client, os, signal, sys, time


def post(number):
    connection = http.client.HTTPConnection("127.0.0.1", 3947, timeout=30)
    headers = {"Content-Type": "application/x-www-form-urlencoded", "Content-Length": "11"}
    connection.request("POST", "/user/login", headers=headers)
    time.sleep(1)
    os.kill(int(sys.argv[1]), number)
    time.sleep(1)
    try:
        connection.send(b"user_name=a")
        return connection.getresponse().status
    except ConnectionError:
        return "no response"


print(f"without a signal: {post(0)}; with SIGTERM: {post(signal.SIGTERM)}")
P
); echo "$found"
[ "$found" = "without a signal: 200; with SIGTERM: no response" ]
