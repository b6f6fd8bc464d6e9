"""Brokers of millrace answer as those of Apache Kafka do, or `differential/accepted.md` says why not."""

import os

import provision
from check import FRESH, check, expect
from differential import acl_matrix, compare, states

NEEDS = ("jars",)


def expect_none(problems, context, answers):
    compare.save(answers, context.work / "answers.json.xz")
    expect(not problems, "\n".join(problems[:40]))
    context.note(f"{len(answers)} responses")


def millrace_answers(context):
    answers = states.run(context.work, "millrace")
    expect_none(compare.unexplained(compare.load(), answers), context, answers)


def kafka_answers(context):
    answers = states.run(context.work, "kafka")
    if os.environ.get("INTEROP_RECORD"):
        compare.save(answers)
    expect_none(compare.describe(compare.differences(compare.load(), answers)), context, answers)


@check("differential: every principal of the ACL matrix gets the answers recorded from Apache Kafka", needs=NEEDS, stage=FRESH, seconds=600,
       quick=False)
def acl_answers(context):
    answers = acl_matrix.run(context.fresh(acl_matrix.SETTINGS))
    if os.environ.get("INTEROP_RECORD") and context.target.name == "kafka":
        compare.save(answers, acl_matrix.RECORDED)
    wanted = compare.load(acl_matrix.RECORDED)
    if context.target.name == "millrace":
        acl_matrix.hide_denied_topic_ids(wanted)
    expect_none(compare.describe(compare.differences(wanted, answers)), context, answers)


# Controllers of other versions answer forwarded requests differently.
if provision.CONTROLLER_JARS == provision.JARS:
    check("differential: in every state of a cluster, millrace gives the answers recorded from Apache Kafka", needs=NEEDS, stage=FRESH,
          seconds=600, targets=("millrace",), quick=False)(millrace_answers)
    check("differential: Apache Kafka gives the recorded answers", needs=NEEDS, stage=FRESH, seconds=600, quick=False,
          long=True)(kafka_answers)
