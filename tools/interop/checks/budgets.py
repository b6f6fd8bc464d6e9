"""Keeps features from adding work to every Produce and Fetch request."""

import platform

import request_costs
from check import FRESH, Context, check, expect

# By shards and workload.
# `follow` consists of two requests. On a slow machine, each Produce enters the list of the slowest ones, which allocates.
ALLOCATIONS = {1: {"produce": 4, "fetch": 3, "follow": 9}, 15: {"produce": 4, "fetch": 4, "follow": 10}}
# With one shard, for the profile `checked` on x86-64. With more shards, the number of wake-ups depends on the load of the machine.
INSTRUCTIONS = {"produce": 137_000, "fetch": 92_000}


def expect_budgets(context: Context, shards: int) -> None:
    costs = request_costs.measure(context.fresh(), shards)
    for name, cost in costs.items():
        context.note(f"{name}: {cost.instructions} instructions, {cost.allocations} allocations")
        expect(0 < cost.allocations <= ALLOCATIONS[shards][name], f"{name} may make {ALLOCATIONS[shards][name]} allocations: {costs}")
    if shards == 1 and platform.machine() == "x86_64":
        for name, budget in INSTRUCTIONS.items():
            expect(0 < costs[name].instructions <= budget, f"{name} may take {budget} instructions: {costs}")


@check("budgets: instructions and allocations of small requests", needs=("valgrind",), stage=FRESH, targets=("millrace",), seconds=600)
def one_shard(context: Context) -> None:
    expect_budgets(context, 1)


@check("many shards: allocations of small requests", needs=("valgrind",), stage=FRESH, targets=("millrace",), seconds=900, long=True)
def many_shards(context: Context) -> None:
    expect_budgets(context, 15)
