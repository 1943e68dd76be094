"""A shop that takes an order with POST, and lists all orders with GET."""

from contextlib import closing

import psycopg2

MAX_ITEM_BYTES = 200

# PGHOST and PGPASSWORD have the rest. A new primary gets connections a moment before it can write.
DATABASE = "user=shop dbname=shop connect_timeout=5 target_session_attrs=read-write"


def application(request, start_response):
    try:
        status, text = answer(request)
    except psycopg2.OperationalError as error:
        print(error, file=request["wsgi.errors"])
        status, text = "503 Service Unavailable", "The database does not answer. Please try again.\n"

    start_response(status, [("Content-Type", "text/plain; charset=utf-8")])
    return [text.encode()]


def answer(request):
    if request["REQUEST_METHOD"] != "POST":
        rows = query("SELECT id, item FROM orders ORDER BY id")
        return "200 OK", "".join(f"{number} {item}\n" for number, item in rows)

    body = request["wsgi.input"].read(MAX_ITEM_BYTES + 1)
    item = body.decode(errors="replace").strip()
    if not item or not item.isprintable() or len(body) > MAX_ITEM_BYTES:
        return "400 Bad Request", f"An order is one line of at most {MAX_ITEM_BYTES} bytes.\n"

    [(number,)] = query("INSERT INTO orders (item) VALUES (%s) RETURNING id", item)
    return "201 Created", f"{number} {item}\n"


def query(statement, *values):
    """Returns the rows only after the commit, so that no order is acknowledged before it is safe."""
    with closing(psycopg2.connect(DATABASE)) as connection:
        with connection, connection.cursor() as cursor:
            cursor.execute(statement, values)
            return cursor.fetchall()
