"""Runs DBOS workflows with steps, a queue, messages and events."""
from common import URL, show
from dbos import DBOS, SetWorkflowID

calls = []


@DBOS.step()
def double(number):
    calls.append(number)
    return number * 2


@DBOS.workflow()
def calculate(number):
    return double(double(number))


@DBOS.workflow()
def approve():
    DBOS.set_event("state", "waiting")
    return DBOS.recv("decision")


for _ in range(2):
    DBOS.destroy()
    DBOS(config={"name": "test", "system_database_url": URL, "log_level": "WARNING"})
    DBOS.launch()
    with SetWorkflowID("once"):
        show("result and calls", [calculate(1), calls])
with SetWorkflowID("queued"):
    show("queued", DBOS.register_queue("jobs", concurrency=1).enqueue(calculate, 5).get_result())
with SetWorkflowID("approval"):
    handle = DBOS.start_workflow(approve)
show("event", DBOS.get_event("approval", "state"))
DBOS.send("approval", "yes", "decision")
show("received", handle.get_result())
show("steps", [step["output"] for step in DBOS.list_workflow_steps("once")])
DBOS.delete_workflow("once")
show("after delete", [workflow.workflow_id for workflow in DBOS.list_workflows(status="SUCCESS")])
DBOS.destroy()
