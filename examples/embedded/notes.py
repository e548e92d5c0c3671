"""Opens a database, subscribes to a table, and prints the row that an INSERT adds."""

import json
from ctypes import CDLL, CFUNCTYPE, byref, c_char_p, c_int, c_void_p

lib = CDLL("libkalamdb.so.0")
db = c_void_p()


def call(function, *arguments):
    """Calls a function whose last parameter receives a string, and returns that string."""
    string = c_char_p()
    failed = function(*arguments, byref(string))
    text = (string.value or b"").decode()
    lib.kalam_free(string)
    if failed:
        raise RuntimeError(text)
    return text


def run(sql, *params):
    request = json.dumps({"sql": sql, "params": params}).encode()
    return json.loads(call(lib.kalam_exec, db, None, request))["results"]


@CFUNCTYPE(c_int, c_void_p, c_char_p)
def on_event(_context, text):
    event = json.loads(text)
    if event["type"] == "subscription_ack":
        run("INSERT INTO notes (body) VALUES ($1)", "Hello")
        return 0
    print(event.get("rows", event))
    return 1


call(lib.kalam_open, b"notes-data", b"logging.level = 'warn'", byref(db))
try:
    run("CREATE USER TABLE IF NOT EXISTS notes (id BIGSERIAL PRIMARY KEY, body TEXT)")
    lib.kalam_subscribe(db, None, b'{"id": "notes", "sql": "SELECT * FROM notes"}', on_event, None)
finally:
    lib.kalam_close(db)
