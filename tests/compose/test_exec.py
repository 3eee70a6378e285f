"""Tests of what a service sees under `raftchaos exec --compose`."""

import json
import shlex
import sys

import pytest

from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import RAFTCHAOS
from tests.support.docker.scripted_shop import ScriptedShop
from tests.support.processes.cluster_driver import wait_until
from tests.support.tls.server_certificates import write_certificate

HTTPS_SERVER = """
import http.server, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(*sys.argv[1:])
server = http.server.ThreadingHTTPServer(("", 443), http.server.SimpleHTTPRequestHandler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""


def inject(shop: ScriptedShop, fault: str, seconds: int = 100, **parameters: object) -> None:
    step = {"name": "fault", "scenario": fault, "durationSeconds": seconds, "parameters": parameters}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": fault.replace("_", "-")},
    }
    (shop.project.folder / "fault.yaml").write_text(json.dumps(document | {"spec": {"steps": [step]}}))
    shop.project.run(RAFTCHAOS, "run", shop.peer, "fault.yaml")


def test_the_copy_has_all_that_compose_gives_the_service(shop: ScriptedShop) -> None:
    project = shop.project
    (project.folder / "dev.env").write_text("PRICE='5$ $$ ${HOME} ä'\nPASSWORD=opensesame\n")
    shop.sections |= {"secrets": {"key": {"environment": "PASSWORD"}}, "configs": {"motto": {"content": "buy $$5"}}}
    shop.write(user="0", read_only=False, secrets=["key"], configs=["motto"], profiles=["web"], links=["cache:store"])
    settings = {
        "environment": {"PRICE": "${PRICE}"},
        "volumes": ["/uploads"],
        "hostname": "till",
        "container_name": "the-shop",
        "extra_hosts": ["printer:192.0.2.7"],
        "sysctls": {"net.core.somaxconn": 777},
    }
    project.write({"shop": settings}, "dev.yaml")
    options = ["-f", "compose.yaml", "-f", "dev.yaml", "--env-file", "dev.env", "-p", f"{project.folder.name}-dev"]
    project.callback(project.compose, *options, "--profile=web", "down", "--volumes")
    project.compose(*options, "up", "--detach", "shop")
    shop.wait_for("Path('/uploads/file').write_text('kept')", 4)
    expressions = [
        "os.getpid(), os.environ['PRICE'], socket.gethostname(), socket.gethostbyname('printer'), ping('store')",
        "socket.gethostbyname('shop') == socket.gethostbyname('the-shop')",
        *(f"Path('{file}').read_text()" for file in ("/uploads/file", "/run/secrets/key", "/motto")),
        "Path('/proc/sys/net/core/somaxconn').read_text()",
    ]
    original = list(map(shop.evaluate, expressions))
    assert original[0] == [1, "5$ $$ ${HOME} ä", "till", "192.0.2.7", "+PONG"]
    before = project.engine_state()

    capture = shop.capture(f"--compose-options={shlex.join(options)}")
    assert list(map(shop.evaluate, expressions)) == original
    capture.stop()
    assert project.engine_state() == before
    shop.wait_for("Path('/uploads/file').read_text()", "kept")


@pytest.mark.release
def test_a_stopped_project_starts_in_the_order_of_its_conditions(shop: ScriptedShop) -> None:
    def python(code: str) -> list[str]:
        return ["python3", "-c", f"import socket, time; {code}"]

    connect = "socket.create_connection(('shop', 8080))"
    helper = {"image": PYTHON_IMAGE, "volumes": [".:/project"]}
    shop.services["migrate"] = helper | {"command": python("time.sleep(5); open('/project/migrated', 'w')")}
    shop.services["front"] = helper | {
        "command": python(f"{connect}; open('/project/connected', 'w')"),
        "depends_on": {"shop": {"condition": "service_healthy"}},
    }
    shop.services["cache"]["healthcheck"] = {"test": ["CMD", "redis-cli", "ping"], "interval": "2s"}
    shop.write(
        depends_on={
            "migrate": {"condition": "service_completed_successfully"},
            "cache": {"condition": "service_healthy"},
        },
        healthcheck={"test": ["CMD", *python(connect)], "interval": "2s", "retries": 30},
    )
    before = shop.project.engine_state()
    capture = shop.capture()
    assert (shop.project.folder / "migrated").exists()
    wait_until((shop.project.folder / "connected").exists, 60, "the dependent service has reached the copy")
    capture.stop()
    assert shop.project.engine_state() == before


@pytest.mark.release
def test_refusals_arrive_as_refusals_even_at_a_new_address(shop: ScriptedShop) -> None:
    shop.sections["networks"]["back"] = {
        "enable_ipv6": True,
        "ipam": {"config": [{"subnet": "10.99.0.0/24"}, {"subnet": "fd00:99::/64"}]},
    }
    shop.services["cache"]["expose"] = [7000]
    shop.write()
    shop.up()
    capture = shop.capture()
    assert shop.evaluate("ping(port=7000)") == "ConnectionRefusedError"
    assert shop.evaluate("ping()") == "+PONG"
    capture.wait_for('cache:6379 go through the proxy "cache"')

    addresses = {"ipv4_address": "10.99.0.77", "ipv6_address": "fd00:99::77"}
    shop.services["cache"]["networks"] = {"back": addresses}
    shop.write()
    shop.project.compose("up", "--detach", "cache")
    shop.wait_for("ping()", "+PONG")
    inject(shop, "connection_refused", proxy="cache")
    for address in addresses.values():
        shop.wait_for(f"ping('{address}')", "ConnectionRefusedError")
        assert {shop.evaluate(f"ping('{address}')") for _ in range(20)} == {"ConnectionRefusedError"}
    shop.project.run(RAFTCHAOS, "halt", shop.peer)
    shop.wait_for("ping()", "+PONG")

    shop.project.compose("exec", "--detach", "cache", "redis-server", "--port", "7000", "--protected-mode", "no")
    shop.wait_for("ping(port=7000)", "+PONG")
    capture.wait_for('the proxy "cache:7000"')


@pytest.mark.release
def test_dependencies_that_swap_their_addresses_keep_their_proxies(shop: ScriptedShop) -> None:
    shop.services["sessions"] = shop.services["cache"]
    shop.write()
    shop.up()
    shop.capture()
    shop.wait_for("ping('cache'), ping('sessions')", ["+PONG", "+PONG"])
    by_address = "sorted(['cache', 'sessions'], key=socket.gethostbyname)"
    lower, higher = shop.evaluate(by_address)
    shop.project.compose("stop", lower, higher)
    for name in (higher, lower):
        shop.project.compose("start", name)
    assert shop.evaluate(by_address) == [higher, lower]
    inject(shop, "connection_refused", proxy="cache")
    shop.wait_for("ping('cache')", "ConnectionRefusedError")
    shop.wait_for("ping('sessions')", "+PONG")


@pytest.mark.release
def test_other_destinations_get_faults_only_if_they_are_allowed(shop: ScriptedShop) -> None:
    project = shop.project
    certificate, key = write_certificate(project.folder, "api.example.com")
    project.start(sys.executable, "-c", HTTPS_SERVER, certificate, key)
    shop.write(
        extra_hosts=["api.example.com:host-gateway"],
        volumes=[*shop.service["volumes"], f"{certificate}:/ca.pem:ro"],
        environment={"SSL_CERT_FILE": "/ca.pem"},
    )
    shop.up()
    for name in ("allowed", "foreign"):
        project.run("docker", "run", "--detach", f"--name={name}", f"--network={project.folder.name}_back", REDIS_IMAGE)
        project.callback(project.run, "docker", "rm", "--force", "--volumes", name)
    capture = shop.capture("--allow-host=api.example.com", "--allow-host=allowed:6379")

    assert shop.evaluate("ping('allowed'), ping('foreign'), https_status('api.example.com')") == ["+PONG", "+PONG", 200]
    shop.evaluate("ping('192.0.2.1', 25, 0.1)")
    capture.wait_for("no proxy for 192.0.2.1:25")
    foreign_address = shop.evaluate("socket.gethostbyname('foreign')")
    capture.wait_for(f"no proxy for {foreign_address}:6379")
    capture.wait_for('the proxy "allowed"')
    inject(shop, "http_error", proxy="api.example.com", statusCode=503)
    shop.wait_for("https_status('api.example.com')", 503)


def test_container_faults_take_the_name_of_a_service(shop: ScriptedShop) -> None:
    shop.up()
    capture = shop.capture()
    inject(shop, "process_kill", seconds=1, container="shop")
    wait_until(lambda: capture.log.read_text().count("listening") == 2, 60, "the restart policy has started the copy")
    inject(shop, "process_pause", container="cache")
    shop.wait_for("ping(timeout=3)", "TimeoutError")


@pytest.mark.release
def test_the_copy_stands_in_for_all_replicas_until_one_is_started(shop: ScriptedShop) -> None:
    project = shop.project
    shop.write(ports=["127.0.0.1::8080"], deploy={"replicas": 2})
    project.compose("up", "--detach", "--no-deps", "shop")
    addresses = [project.compose("port", f"--index={index}", "shop", "8080").strip() for index in (1, 2)]
    capture = shop.capture()
    capture.wait_for("The dependency cache is not running")
    for address in addresses:
        shop.url = f"http://{address}"
        assert shop.evaluate("os.getpid()") == 1
    project.compose("up", "--detach", "--no-deps", "shop")
    capture.wait_for("shop was started beside its copy")
