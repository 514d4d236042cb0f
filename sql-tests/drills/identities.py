"""Plays AWS's STS, Microsoft's login server and two empty stores, for the drill `keys`.

The login servers give credentials for the token that a file holds at the start. The stores accept only those.

usage: identities.py PORT CERTIFICATES TOKEN_FILE
"""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

AWS_KEYS = """<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>lent</AccessKeyId><SecretAccessKey>lent</SecretAccessKey><SessionToken>lent</SessionToken>
<Expiration>2200-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""
AWS_REFUSAL = """<ErrorResponse><Error><Code>InvalidIdentityToken</Code>
<Message>The token is not known.</Message></Error></ErrorResponse>"""
DENIED = "<Error><Code>AccessDenied</Code><Message>The credentials are not known.</Message></Error>"


class Handler(BaseHTTPRequestHandler):
    token = ""

    def do_GET(self) -> None:
        path = urlsplit(self.path).path
        if path == "/ready":
            self.answer(200, "")
        elif path.startswith("/s3/") and self.headers["x-amz-security-token"] == "lent":
            self.answer(200, "<ListBucketResult></ListBucketResult>")
        elif path.startswith("/azure/") and self.headers["Authorization"] == "Bearer lent":
            self.answer(200, "<EnumerationResults><Blobs></Blobs></EnumerationResults>")
        else:
            self.answer(403, DENIED)

    def do_POST(self) -> None:
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        fields = dict(parse_qsl(url.query) + parse_qsl(body))
        if url.path == "/sts":
            is_known = (fields["RoleArn"], fields["WebIdentityToken"]) == ("role-of-the-drill", self.token)
            self.answer(*((200, AWS_KEYS) if is_known else (400, AWS_REFUSAL)))
        elif (url.path, fields["client_id"], fields["client_assertion"]) == (
            "/tenant/oauth2/v2.0/token",
            "client",
            self.token,
        ):
            self.answer(200, json.dumps({"access_token": "lent", "expires_in": 3600}))
        else:
            self.answer(401, json.dumps({"error": "invalid_client", "error_description": "The token is not known."}))

    def answer(self, status: int, body: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_request(self, *_: object, **__: object) -> None:
        """Logs nothing, because STS gets the token in the address."""


def main(port: str, certificates: str, token_file: str) -> None:
    Handler.token = Path(token_file).read_text()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{certificates}/node.crt", f"{certificates}/node.key")
    server = ThreadingHTTPServer(("127.0.0.1", int(port)), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
