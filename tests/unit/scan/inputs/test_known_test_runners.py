"""A scan refuses a test suite in the place of a batch job, and nothing else."""

import shlex

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.scan.inputs.known_test_runners import find_test_runner
from raftchaos.scan.inputs.plan import ScanPlan


@pytest.mark.parametrize(
    ("command", "runner"),
    [
        (".venv/bin/pytest -x tests", "pytest"),
        ("python3.12 -u -W error -m pytest", "pytest"),
        ("python -m unittest discover", "unittest"),
        ("python manage.py test shop", "manage.py test"),
        ("./manage.py test", "manage.py test"),
        ("env -u CI DATABASE=shop uv run --extra dev pytest", "pytest"),
        ("poetry run coverage run -m pytest", "pytest"),
        ("tox", "tox"),
        ("tox -e py311-django5,py312", "tox"),
        ("nox --session=tests", "nox"),
        ("npm test", "npm test"),
        ("npm --prefix api run test:e2e", "npm test"),
        ("yarn jest", "jest"),
        ("pnpm exec vitest run", "vitest"),
        ("npx --yes mocha@10", "mocha"),
        ("npx playwright test", "playwright test"),
        ("node --test", "node --test"),
        ("go test ./...", "go test"),
        ("cargo test", "cargo test"),
        ("./mvnw -q clean verify", "mvnw test"),
        ("gradle :api:test --tests CartTest", "gradle test"),
        ("bundle exec rspec", "rspec"),
        ("php vendor/bin/phpunit", "phpunit"),
        ("php artisan test", "artisan test"),
        ("timeout 600 nice -n 5 xvfb-run pytest", "pytest"),
        ("uv run --env-file .env pytest", "pytest"),
        ("coverage run --source shop -m pytest", "pytest"),
        ("dotenv run pytest", "pytest"),
        ("hatch test", "hatch test"),
        ("tox -- -k cart", "tox"),
        ("npx cross-env NODE_ENV=test nyc mocha", "mocha"),
        ("node --experimental-vm-modules node_modules/jest/bin/jest.js", "jest"),
        ("node --import tsx --test", "node --test"),
        ("make clean test", "make test"),
    ],
)
def test_a_test_runner_is_recognized(command: str, runner: str) -> None:
    assert find_test_runner(shlex.split(command)) == runner


@pytest.mark.parametrize(
    "command",
    [
        "python import.py test",
        "python import.py --format pytest",
        "python -m shop.export unittest",
        "python manage.py import_orders test",
        "python manage.py testserver",
        "./import-orders test",
        "env STAGE=test ./import-orders",
        "uv run --with pytest import.py",
        "npm run import -- test",
        "npm --workspace test run import",
        "node import.js --test",
        "go run test",
        "cargo run -- test",
        "make -C test import",
        "gradle bootRun -x test",
        "mvn test exec:java",
        "mvn clean",
        "tox -e nightly-import",
        "tox -eimport",
        "nox --sessions import",
        "nox -s tests import",
        "tox -e py -e import",
        "tox exec -e py -- python import.py",
        "make test import",
        "make -f test import",
        "mvn verify -DskipTests -Pimport",
        "rake test:seed",
        "npm run test:server",
        "php artisan test:import",
        "node jobs/mocha.js",
        "timeout 600 ./import-orders pytest",
        "uv run",
        "env",
    ],
)
def test_a_batch_job_is_not_mistaken_for_one(command: str) -> None:
    assert find_test_runner(shlex.split(command)) is None


def test_the_python_api_refuses_tests() -> None:
    with pytest.raises(UsageError, match="test runner"):
        ScanPlan(command=("pytest",))
