"""The advice for Java libraries."""

from typing import Final

from raftchaos.scan.advice.model import HTTP, POSTGRESQL, Advice, Library
from raftchaos.scan.results.scan_result import Problem

HIKARI: Final = Library("HikariCP", "HikariCP", "2.7.9", POSTGRESQL, ("com.zaxxer.hikari",), hides_driver=True)
PGJDBC: Final = Library("pgjdbc", "postgresql", "42.5.5", POSTGRESQL, ("org.postgresql",))
HTTP_CLIENT: Final = Library("Java", "", "17", HTTP, ("jdk.internal.net.http",), "java-http-client")

ADVICE: Final = (
    Advice(
        name="hikari",
        libraries=(HIKARI, PGJDBC),
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="Set pgjdbc's `socketTimeout` and `connectTimeout` in seconds, and HikariCP's own timeouts in "
        "milliseconds.",
        other_texts={Problem.FAILOVER: "In HikariCP, call `evictConnection` after a read-only error."},
        snippet="""
            static void configure(HikariConfig config) {
                config.addDataSourceProperty("socketTimeout", String.valueOf(TIMEOUT_SECONDS));
                config.addDataSourceProperty("connectTimeout", String.valueOf(TIMEOUT_SECONDS));
                config.setConnectionTimeout(TIMEOUT_SECONDS * 1000);
                config.setValidationTimeout(TIMEOUT_SECONDS * 1000);
            }

            // Call this before the connection is closed.
            static void afterError(HikariDataSource pool, Connection connection, SQLException error) {
                if ("25006".equals(error.getSQLState())) pool.evictConnection(connection); // read-only
            }
        """,
    ),
    Advice(
        name="java-http",
        libraries=(HTTP_CLIENT,),
        problems=(Problem.TIMEOUT,),
        text="With Java's `HttpClient`, give each request a `timeout`: `connectTimeout` is not enough.",
        snippet="""
            static HttpRequest.Builder newRequest(URI uri) {
                return HttpRequest.newBuilder(uri).timeout(Duration.ofSeconds(TIMEOUT_SECONDS));
            }
        """,
    ),
)
