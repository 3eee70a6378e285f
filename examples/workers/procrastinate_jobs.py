"""Procrastinate on PostgreSQL. The producer is this script.

Create the tables with `python -m procrastinate --app procrastinate_jobs.app schema --apply`. The worker is the same
command with `worker` in place of `schema --apply`.
"""

import os
import sys
import time

from procrastinate import App, PsycopgConnector

app = App(connector=PsycopgConnector(conninfo=os.environ.get("QUEUE_URL", "postgresql://localhost")))
if os.environ.get("TUNED"):
    app.worker_defaults["update_heartbeat_interval"] = 2

    @app.periodic(cron="* * * * * */5")
    @app.task(name="retry_stalled_jobs")
    async def retry_stalled_jobs(timestamp):
        for job in await app.job_manager.get_stalled_jobs(seconds_since_heartbeat=10):
            await app.job_manager.retry_job(job)


@app.task(name="work")
def work(job_id):
    time.sleep(0.1)
    with open("done.log", "a") as done:
        done.write(f"{job_id}\n")


if __name__ == "__main__":
    with app.open():
        for line in sys.stdin:
            work.defer(job_id=line.strip())
            print("ok", flush=True)
