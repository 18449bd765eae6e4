"""The small faults that can be put into the functions of a module."""

import ast
from collections.abc import Iterator
from typing import NamedTuple

from tests.support.power.probes import FUNCTIONS

PAIRS = (
    (ast.Lt, ast.LtE),
    (ast.Gt, ast.GtE),
    (ast.Eq, ast.NotEq),
    (ast.Is, ast.IsNot),
    (ast.In, ast.NotIn),
    (ast.And, ast.Or),
    (ast.Add, ast.Sub),
    (ast.Break, ast.Continue),
)
OTHER = dict(PAIRS) | {second: first for first, second in PAIRS}


class Mutation(NamedTuple):
    statement: int
    """The first line of the statement that contains `old`."""
    old: ast.AST
    new: ast.AST

    def __str__(self) -> str:
        return f"{self.old.lineno}: `{ast.unparse(self.old)[:100]}` becomes `{ast.unparse(self.new)[:100]}`"

    def applied(self, source: bytes) -> ast.Module:
        old, new = self.old, ast.copy_location(self.new, self.old)

        class Replace(ast.NodeTransformer):
            def visit(self, node: ast.AST) -> ast.AST:
                return (
                    new if type(node) is type(old) and _span(node) == _span(old) else self.generic_visit(node)
                )

        return Replace().visit(ast.parse(source))


def mutations(node: ast.AST, statement: int = 0) -> Iterator[Mutation]:
    """All mutations below `node`, except in assertions, lines of the log, and the words of messages."""
    is_function = isinstance(node, FUNCTIONS)
    for child in node.body if is_function else ast.iter_child_nodes(node):
        match child:
            case ast.Assert() | ast.JoinedStr() | ast.Expr(ast.Call(ast.Attribute(ast.Name("log")))):
                continue
        line = child.lineno if isinstance(child, ast.stmt) and (is_function or statement) else statement
        if line and (change := _change(child)):
            yield Mutation(line, *change)
        if not isinstance(child, ast.Raise):
            yield from mutations(child, line)


def _change(node: ast.AST) -> tuple[ast.AST, ast.AST] | None:
    match node:
        case ast.If(test) | ast.IfExp(test):
            return test, ast.Constant(False)
        case ast.Compare(left, [first, *rest], right):
            return node, ast.Compare(left, [OTHER[type(first)](), *rest], right)
        case ast.BoolOp(operator, values):
            return node, ast.BoolOp(OTHER[type(operator)](), values)
        case ast.BinOp(left, ast.Add() | ast.Sub() as operator, right):
            return node, ast.BinOp(left, OTHER[type(operator)](), right)
        case ast.UnaryOp(ast.Not(), operand):
            return node, operand
        case ast.Constant(bool(value)):
            return node, ast.Constant(not value)
        case ast.Break() | ast.Continue():
            return node, OTHER[type(node)]()
        case ast.Expr(ast.Call() | ast.Await()) | ast.AugAssign() | ast.Delete() | ast.Raise():
            return node, ast.Pass()
    return None


def _span(node: ast.AST) -> tuple[int, ...]:
    return node.lineno, node.col_offset, node.end_lineno, node.end_col_offset
