"""Draws small errors with the operators of Cosmic Ray."""

import ast
import random
import re
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from difflib import ndiff
from pathlib import Path

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.plugins import get_operator, operator_names

# Errors that a person makes. Any test notices `<<` in place of `+`.
LIKELY = re.compile(
    r"_(Add_Sub|Sub_Add|Mul_Add|Div_Mul|FloorDiv_Mul|BitOr_BitAnd|BitAnd_BitOr"
    r"|Eq_NotEq|NotEq_Eq|Is_IsNot|IsNot_Is|Lt_LtE|LtE_Lt|Gt_GtE|GtE_Gt|Delete_\w+)$"
    r"|With|AddNot|NumberReplacer|ExceptionReplacer|ZeroIteration"
)


@dataclass
class Mutant:
    path: Path
    line: int
    operator: object
    occurrence: int

    def code(self):
        return mutate_code(self.path.read_text(), self.operator, self.occurrence)

    def __str__(self):
        lines = ndiff(self.path.read_text().splitlines(), self.code().splitlines())
        changes = [f"{x[0]} {x[1:].strip()}" for x in lines if x[0] in "+-"]
        return "\n    ".join([f"{self.path}:{self.line}", *changes])


def shuffled(paths, seed):
    """Yield one mutant for each place in the code that has any, in random order."""
    rng = random.Random(seed)
    mutants = [rng.choice(place) for path in paths for place in _places(path)]
    rng.shuffle(mutants)
    for mutant in mutants:
        with suppress(SyntaxError):  # such as `if not x := y`
            ast.parse(mutant.code())
            yield mutant


def _places(path):
    source = path.read_text()
    nodes = list(ast_nodes(get_ast(source)))
    skipped = list(_only_for_types(source))
    places = defaultdict(list)
    for name in filter(LIKELY.search, operator_names()):
        operator = get_operator(name)()
        starts = [at for node in nodes for at, _ in operator.mutation_positions(node)]
        for occurrence, at in enumerate(starts):
            if not any(start <= at < end for start, end in skipped):
                places[at].append(Mutant(path, at[0], operator, occurrence))
    return places.values()


def _only_for_types(source):
    for node in ast.walk(ast.parse(source)):
        part = getattr(node, "annotation", None) or getattr(node, "returns", None)
        if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
            part = node
        if part:
            yield (part.lineno, part.col_offset), (part.end_lineno, part.end_col_offset)
