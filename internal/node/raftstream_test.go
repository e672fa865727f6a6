package node

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/controller"
)

// memberStreams returns the raft streams of the node id, with a certificate from ca and the given
// cluster members.
func memberStreams(t *testing.T, ca *pki.CA, id string, members ...Member) *raftStreams {
	t.Helper()
	b, err := ca.Issue(auth.Member, id, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), id)
	if err := b.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	server, client, err := auth.MemberTLS(auth.FilesIn(dir), "demo")
	if err != nil {
		t.Fatal(err)
	}
	return newRaftStreams(Config{Node: id, Cluster: Cluster{Name: "demo", Members: members}}, server, func() *tls.Config { return client })
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestRaftStreamsAcceptOnlyMembers checks that a raft connection works for a current member. It
// must fail for a certificate of another CA, a removed member, an operator, and a caller that
// expects a different node.
func TestRaftStreamsAcceptOnlyMembers(t *testing.T) {
	ca, err := pki.NewCA("demo")
	if err != nil {
		t.Fatal(err)
	}
	l := listen(t)
	n1 := Member{ID: "n1", Raft: l.Addr().String()}
	server := memberStreams(t, ca, "n1", n1)
	accepted := make(chan error, 1)
	go func() { // Accept blocks until open; then echo one byte on each connection
		for {
			c, err := server.Accept()
			if err != nil {
				accepted <- err
				return
			}
			// A rejected handshake fails here; the test checks the client's side.
			_, _ = io.CopyN(c, c, 1)
			c.Close()
		}
	}()
	// Every node except n8 counts as a current member.
	server.open(l, func(name string) bool { return name != "n8" })
	if got := server.Addr().String(); got != n1.Raft {
		t.Errorf("Addr() = %s, want %s", got, n1.Raft)
	}
	call := func(c net.Conn, err error) error {
		if err != nil {
			return err
		}
		defer c.Close()
		if _, err := c.Write([]byte{1}); err != nil {
			return err
		}
		_, err = io.ReadFull(c, make([]byte, 1))
		return err
	}
	operator, err := ca.Issue(auth.Operator, "alice")
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(operator.Cert, operator.Key)
	if err != nil {
		t.Fatal(err)
	}
	other, err := pki.NewCA("demo")
	if err != nil {
		t.Fatal(err)
	}
	to := controller.Member{ID: "n1", RaftAddress: n1.Raft}
	rows := []struct {
		name string
		call func() error
		ok   bool
	}{
		{"a member", func() error { return call(memberStreams(t, ca, "n2", n1).Dial(to, time.Minute)) }, true},
		{"a member of another authority", func() error { return call(memberStreams(t, other, "n2", n1).Dial(to, time.Minute)) }, false},
		{"a member that expects another node there", func() error {
			return call(memberStreams(t, ca, "n2", n1).Dial(controller.Member{ID: "n3", RaftAddress: n1.Raft}, time.Minute))
		}, false},
		{"a member that was removed", func() error { return call(memberStreams(t, ca, "n8", n1).Dial(to, time.Minute)) }, false},
		{"an operator", func() error {
			// Only the client's certificate is under test.
			cfg := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS13}
			return call(tls.Dial("tcp", n1.Raft, cfg))
		}, false},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if err := r.call(); (err == nil) != r.ok {
				t.Errorf("dial and echo: error %v, want success: %v", err, r.ok)
			}
		})
	}
	if err := server.Close(); err != nil {
		t.Error(err)
	}
	if err := <-accepted; !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close Accept returned %v, want net.ErrClosed", err)
	}
}

// TestRaftAcceptReturnsErrClosedIfClosedBeforeOpen checks that Accept returns net.ErrClosed instead
// of blocking if the streams are closed before their port was opened.
func TestRaftAcceptReturnsErrClosedIfClosedBeforeOpen(t *testing.T) {
	ca, err := pki.NewCA("demo")
	if err != nil {
		t.Fatal(err)
	}
	s := memberStreams(t, ca, "n1")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept() after Close = %v, want net.ErrClosed", err)
	}
}
