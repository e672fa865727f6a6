package auth_test

import (
	"crypto/tls"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
)

// TestTLSAlertIsReportedDespiteReset checks that a client gets the server's TLS alert even if it
// first writes after the server has rejected its certificate and reset the connection.
func TestTLSAlertIsReportedDespiteReset(t *testing.T) {
	ca := mustCA(t)
	server, _, err := auth.MemberTLS(issueFiles(t, ca, auth.Member, "n1", "127.0.0.1"), "lab")
	if err != nil {
		t.Fatal(err)
	}
	server.NextProtos = []string{"h2"}
	client := clientOf(t, ca, auth.Operator, "alice")
	// The client trusts the server, but its own certificate comes from another CA.
	client.Certificates = clientOf(t, mustCA(t), auth.Operator, "alice").Certificates
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0")))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	refused := make(chan error, 1)
	go func() {
		c, err := l.AcceptTCP()
		if err == nil {
			err = tls.Server(c, server).HandshakeContext(t.Context())
			// Without lingering, Close sends a TCP reset.
			_ = c.SetLinger(0)
			c.Close()
		}
		refused <- err
	}()
	raw, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	// With TLS 1.3, the client's handshake succeeds before the server has checked the certificate.
	conn, _, err := auth.Renewing(func() *tls.Config { return client }).ClientHandshake(t.Context(), l.Addr().String(), raw)
	if err != nil {
		t.Fatal(err)
	}
	if <-refused == nil {
		t.Fatal("the server accepted a certificate of another CA, want a handshake error")
	}
	for err == nil {
		_, err = conn.Write([]byte("request"))
	}
	if !strings.Contains(err.Error(), "remote error: tls:") {
		t.Errorf("Write() error = %q, want the server's TLS alert", err)
	}
}
