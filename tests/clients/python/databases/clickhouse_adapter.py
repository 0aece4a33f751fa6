"""Serves ClickHouse's engine from chdb over the part of its HTTP interface that a client for inserts needs.

    clickhouse_adapter.py HOST:PORT DIRECTORY

It follows https://clickhouse.com/docs/interfaces/http: a statement is the parameter `query` or the body, the body after
a `query` has the rows of an INSERT, `param_NAME` is a parameter of the query, and any other parameter is a setting. An
error has its code in the header X-ClickHouse-Exception-Code. Unlike a server, it runs one statement at a time.
"""

import base64
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from chdb.session import Session

LOGIN = "Basic " + base64.b64encode(b"millrace:secret").decode()
# The parameters that the HTTP handler of a server takes for itself.
OF_HANDLER = {"query", "wait_end_of_query"}

address, directory = sys.argv[1:]
session = Session(f"{directory}/data")
lock = threading.Lock()


def literal(text):
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


def run(parameters, body):
    statement = parameters.get("query") or body.decode()
    values = {name.removeprefix("param_"): it for name, it in parameters.items() if name.startswith("param_")}
    settings = {name: it for name, it in parameters.items() if name not in OF_HANDLER and not name.startswith("param_")}
    # The engine in a process reads rows from a file in place of the request.
    if "query" in parameters and body:
        rows = Path(directory, "rows")
        rows.write_bytes(body)
        start, name = statement.rsplit(" FORMAT ", 1)
        statement = f"{start} FROM INFILE {literal(str(rows))} FORMAT {name}"
    if not settings:
        return session.query(statement, "TabSeparated", params=values).bytes()

    session.query("SET " + ", ".join(f"{name} = {literal(it)}" for name, it in settings.items()))
    try:
        return session.query(statement, "TabSeparated", params=values).bytes()
    finally:
        session.query("SET " + ", ".join(f"{name} = DEFAULT" for name in settings))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Authorization") != LOGIN:
            self.reply(403, b"Code: 516. DB::Exception: Authentication failed. (AUTHENTICATION_FAILED)", "516")
            return
        try:
            with lock:
                result = run(dict(parse_qsl(urlsplit(self.path).query)), body)
        except Exception as error:  # noqa: BLE001
            code = re.search(r"Code: (\d+)", str(error))
            self.reply(500, str(error).encode(), code[1] if code else "1001")
        else:
            self.reply(200, result)

    def reply(self, status, body, code=None):
        self.send_response(status)
        if code:
            self.send_header("X-ClickHouse-Exception-Code", code)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


host, port = address.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
