"""Logs in by OAUTHBEARER with libpq 18: oauth.py LIBPQ CONNINFO, and the token on standard input.

Prints what the server has asked for, and then SYSTEM_USER or the error. conda-forge's libpq lacks the device flow, so a
hook gives it the token. It is a process of its own because psycopg loads another libpq.
"""

import ctypes
import sys
from ctypes import c_char_p, c_int, c_void_p

PQAUTHDATA_OAUTH_BEARER_TOKEN = 1


class BearerRequest(ctypes.Structure):
    """PGoauthBearerRequest"""

    _fields_ = (
        ("openid_configuration", c_char_p),
        ("scope", c_char_p),
        ("poll", c_void_p),
        ("cleanup", c_void_p),
        ("token", c_void_p),
        ("user", c_void_p),
    )


def main() -> None:
    token = ctypes.create_string_buffer(sys.stdin.buffer.read())

    def give_token(kind: int, _connection: int, data: int) -> int:
        if kind != PQAUTHDATA_OAUTH_BEARER_TOKEN:
            return 0
        request = BearerRequest.from_address(data)
        print(request.openid_configuration.decode(), request.scope.decode())
        request.token = ctypes.addressof(token)
        return 1

    libpq = ctypes.CDLL(sys.argv[1])
    libpq.PQconnectdb.restype = libpq.PQexec.restype = c_void_p
    libpq.PQerrorMessage.restype = libpq.PQgetvalue.restype = c_char_p
    hook = ctypes.CFUNCTYPE(c_int, c_int, c_void_p, c_void_p)(give_token)
    libpq.PQsetAuthDataHook(hook)
    connection = c_void_p(libpq.PQconnectdb(sys.argv[2].encode()))
    if libpq.PQstatus(connection) == 0:
        result = c_void_p(libpq.PQexec(connection, b"SELECT system_user"))
        print(libpq.PQgetvalue(result, 0, 0).decode())
    else:
        print(libpq.PQerrorMessage(connection).decode())
    libpq.PQfinish(connection)


if __name__ == "__main__":
    main()
