"""One user of XMPP, who writes to an absent friend and reads the archive. usage: chat.py NUMBER"""
import base64
import os
import socket
import sys

STREAM = "<stream:stream to='chat.test' version='1.0' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>"
server = socket.create_connection(("127.0.0.1", int(os.environ["APP_PORT"])), timeout=120)


def ask(stanza, end):
    server.sendall(stanza.encode())
    answer = ""
    while end not in answer:
        data = server.recv(1 << 16).decode()
        answer += data
        assert data and "<error" not in answer and "<failure" not in answer, answer
    return answer


ask(STREAM, "</stream:features>")
login = base64.b64encode(f"\0user{sys.argv[1]}\0secret".encode()).decode()
ask(f"<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>{login}</auth>", "<success")
ask(STREAM, "</stream:features>")
ask("<iq type='set' id='bind'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>", "</iq>")
ask("<iq type='set' id='friend'><query xmlns='jabber:iq:roster'><item jid='user0@chat.test'/></query></iq>", "friend")
for n in range(10):
    ask(f"<message to='user0@chat.test' type='chat'><body>line {n}</body></message>", "")
last_three = "<set xmlns='http://jabber.org/protocol/rsm'><max>3</max><before/></set>"
page = ask(f"<iq type='set' id='page'><query xmlns='urn:xmpp:mam:2'>{last_three}</query></iq>", "</iq>")
assert [n for n in range(10) if f"line {n}" in page] == [7, 8, 9], page
