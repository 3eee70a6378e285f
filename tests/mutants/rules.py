"""Generates the mutants of the scan's rules from their source.

A *rule* is a predicate or a list of words in one of `_FILES`:

- A function, method or property that is declared to return `bool` has two mutants, which return True and False.
- A list of words has a mutant that is empty, and one without each word. It is a constant that holds only strings, or a
  literal one after `in` or in a call of `startswith` or `has_verb`. The words of a regular expression are its
  alternatives.

The rules are instrumented once, when they are imported, and `SWITCH` selects the active mutant. That is the method of
mutant schemata (Untch, Offutt and Harrold, 1993). mutmut uses it too, but changes operators and literals, and only
within functions, where few of the words are.
"""

import ast
import functools
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from tests.support.paths import REPOSITORY_ROOT

_PACKAGE = "raftchaos.scan"
_SOURCE = REPOSITORY_ROOT / "raftchaos" / "scan"
_FILES = ("checks/**/*.py", "history/**/*.py", "model/outcomes.py", "model/transactions.py", "planning/pairs.py")
_MATCHES_NOTHING = "(?!)"
_PATTERN_TOKEN = re.compile(r"\\.|\[(?:\\.|[^]])+]|\((?:\?(?:P<\w+>|<?[=!]|[a-z]*:))?|.", re.DOTALL)
"""An escape, a set of characters, the start of a group, or any other character."""


@dataclass(frozen=True)
class RuleMutant:
    """A change to one rule."""

    rule: str
    """The module within the scan and the name within that, such as `history.classifier.is_query`."""
    change: str
    """`True`, `False`, `empty`, or `without-` and a word."""
    value: bool | str | tuple[str, ...]
    """The result of the predicate, the regular expression, or the words that remain."""

    @property
    def name(self) -> str:
        return f"{self.rule}-{self.change}"


class Switch:
    """The object through which the instrumented modules use their rules."""

    def __init__(self) -> None:
        self.active: RuleMutant | None = None
        self.uses: set[tuple[str, bool | None]] = set()
        """The predicates that were called, each with its result, and the lists that were read, each with None."""

    def predicate(self, rule: str) -> Callable[[Callable[..., bool]], Callable[..., bool]]:
        """Return the decorator of a predicate."""

        def decorate(function: Callable[..., bool]) -> Callable[..., bool]:
            @functools.wraps(function)
            def switched(*arguments: Any, **keywords: Any) -> Any:
                if self.active is not None and self.active.rule == rule:
                    return self.active.value
                result = function(*arguments, **keywords)
                self.uses.add((rule, bool(result)))
                return result

            return switched

        return decorate

    def words(self, rule: str, original: Any) -> Any:
        """Return a list of words or a compiled pattern, as the active mutant has it."""
        self.uses.add((rule, None))
        if self.active is None or self.active.rule != rule:
            return original
        if isinstance(original, re.Pattern):
            return re.compile(self.active.value, original.flags)
        return type(original)(self.active.value)


SWITCH = Switch()


class _Instrumenter(ast.NodeTransformer):
    """Routes the rules of a module through the switch, and collects their mutants."""

    def __init__(self, module: str, constants: dict[str, str]) -> None:
        self.mutants: list[RuleMutant] = []
        self._scope = [module]
        self._constants = constants
        self._literal_counts: Counter[str] = Counter()

    def visit_ClassDef(self, node: ast.ClassDef | ast.FunctionDef) -> ast.AST:
        self._scope.append(node.name)
        self.generic_visit(node)
        self._scope.pop()
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        self.visit_ClassDef(node)
        if isinstance(node.returns, ast.Name) and node.returns.id == "bool":
            rule = ".".join([*self._scope, node.name])
            self.mutants += [RuleMutant(rule, str(result), result) for result in (True, False)]
            node.decorator_list.append(_switch_call("predicate", rule))
        return node

    def visit_Name(self, node: ast.Name) -> ast.AST:
        if isinstance(node.ctx, ast.Load) and node.id in self._constants:
            return _switch_call("words", self._constants[node.id], node)
        return node

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.ops[0], ast.In | ast.NotIn):
            node.comparators[0] = self._switched_literal(node.comparators[0])
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.func, ast.Attribute) and node.func.attr in ("startswith", "endswith"):
            node.args[0] = self._switched_literal(node.args[0])
        elif isinstance(node.func, ast.Name) and node.func.id == "has_verb":
            node.args[1] = self._switched_literal(node.args[1])
        return node

    def _switched_literal(self, node: ast.expr) -> ast.expr:
        scope = ".".join(self._scope)
        rule = f"{scope}.words{self._literal_counts[scope] + 1}"
        if not (mutants := _word_mutants(rule, node)):
            return node
        self._literal_counts[scope] += 1
        self.mutants += mutants
        return _switch_call("words", rule, node)


def _switch_call(method: str, rule: str, *arguments: ast.expr) -> ast.Call:
    function = ast.Attribute(ast.Name("__switch__", ast.Load()), method, ast.Load())
    return ast.Call(function, [ast.Constant(rule), *arguments], [])


def _word_mutants(rule: str, node: ast.expr | None) -> list[RuleMutant]:
    """Return the mutants of an expression, or none if it is neither a list of words nor a regular expression."""
    match node:
        case ast.Call(func=ast.Attribute(value=ast.Name("re"), attr="compile"), args=[source, *_]):
            pattern = ast.literal_eval(source)
            mutants = [RuleMutant(rule, "empty", _MATCHES_NOTHING)]
            for start, end in _alternatives(pattern):
                shortened = pattern[:start] + _MATCHES_NOTHING + pattern[end:]
                re.compile(shortened)  # An invalid pattern would fail every test, and so count as caught.
                mutants.append(RuleMutant(rule, f"without-{pattern[start:end].strip()}", shortened))
        case _ if words := _words_in(node):
            mutants = [RuleMutant(rule, "empty", ())]
            for word in words:
                others = tuple(other for other in words if other != word)
                mutants.append(RuleMutant(rule, f"without-{word.strip()}", others))
        case _:
            return []
    # A word may occur in several places of a pattern.
    counts: Counter[str] = Counter()
    for index, mutant in enumerate(mutants):
        counts[mutant.change] += 1
        if counts[mutant.change] > 1:
            mutants[index] = replace(mutant, change=f"{mutant.change}-{counts[mutant.change]}")
    return mutants


def _words_in(node: ast.expr | None) -> list[str]:
    """Return the strings of a collection, or an empty list if the expression is anything else."""
    match node:
        case ast.Call(func=ast.Name("frozenset"), args=[collection]) | ast.Starred(value=collection):
            return _words_in(collection)
        case ast.Tuple(elts=items) | ast.Set(elts=items) | ast.List(elts=items):
            parts = [[item.value] if isinstance(item, ast.Constant) else _words_in(item) for item in items]
            words = [word for part in parts for word in part]
            return words if all(parts) and all(isinstance(word, str) for word in words) else []
    return []


def _alternatives(pattern: str) -> list[tuple[int, int]]:
    """Return the start and the end of each alternative of a regular expression, at any depth."""
    spans = []
    starts_by_open_group = [[0]]
    for token in _PATTERN_TOKEN.finditer(f"{pattern})"):
        if token[0].startswith("("):
            starts_by_open_group.append([token.end()])
        elif token[0] == "|":
            starts_by_open_group[-1].append(token.end())
        elif token[0] == ")" and len(starts := starts_by_open_group.pop()) > 1:
            spans += zip(starts, [next_start - 1 for next_start in starts[1:]] + [token.start()], strict=True)
    return sorted(spans)


def _constants_of(tree: ast.Module) -> Iterator[tuple[str, ast.expr | None]]:
    for statement in tree.body:
        match statement:
            case ast.AnnAssign(target=ast.Name(name), value=value) | ast.Assign(targets=[ast.Name(name)], value=value):
                if name != "__all__":
                    yield name, value


def instrument(sources: dict[str, str]) -> tuple[dict[str, ast.Module], list[RuleMutant]]:
    """Return the instrumented modules and their mutants. The keys of `sources` are names such as `history.writes`."""
    trees = {module: ast.parse(source) for module, source in sources.items()}
    mutants = []
    rules_by_module: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for module, tree in trees.items():
        for name, value in _constants_of(tree):
            if word_mutants := _word_mutants(f"{module}.{name}", value):
                mutants += word_mutants
                rules_by_module[module][name] = f"{module}.{name}"
    for module, tree in trees.items():
        constants = dict(rules_by_module[module])
        for statement in (each for each in tree.body if isinstance(each, ast.ImportFrom)):
            exported = rules_by_module[(statement.module or "").removeprefix(f"{_PACKAGE}.")]
            names = (alias for alias in statement.names if alias.name in exported)
            constants |= {alias.asname or alias.name: exported[alias.name] for alias in names}
        instrumenter = _Instrumenter(module, constants)
        ast.fix_missing_locations(instrumenter.visit(tree))
        mutants += instrumenter.mutants
    return trees, sorted(mutants, key=lambda mutant: mutant.rule)


def rule_sources() -> dict[str, str]:
    """Return the source of each module with rules, by its name within the scan."""
    files = sorted(file for pattern in _FILES for file in _SOURCE.glob(pattern))
    return {_module_of(file): file.read_text(encoding="utf-8") for file in files}


def _module_of(file: Path) -> str:
    return ".".join(file.relative_to(_SOURCE).with_suffix("").parts).removesuffix(".__init__")


def install_import_hook() -> None:
    """Make this process import the instrumented modules in place of the original ones. It writes no bytecode."""
    trees = {f"{_PACKAGE}.{module}": tree for module, tree in instrument(rule_sources())[0].items()}
    assert trees.keys().isdisjoint(sys.modules), "the rules must not have been imported yet"

    class Loader(SourceFileLoader):
        def get_code(self, fullname: str) -> CodeType:
            return compile(trees[fullname], self.path, "exec", dont_inherit=True)

        def exec_module(self, module: ModuleType) -> None:
            vars(module)["__switch__"] = SWITCH
            super().exec_module(module)

    class Finder(PathFinder):
        @classmethod
        def find_spec(
            cls, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
        ) -> ModuleSpec | None:
            spec = super().find_spec(fullname, path, target) if fullname in trees else None
            if spec is not None:
                spec.loader = Loader(fullname, spec.origin)
            return spec

        @classmethod
        def find_distributions(cls, *arguments: object) -> tuple[()]:
            return ()

    sys.meta_path.insert(0, Finder)
