package node

import (
	"net"
	"strings"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestMissingLocalReceiverIsNamed(t *testing.T) {
	listen := func() net.Listener {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		return l
	}
	running, stopped := listen(), listen()
	if err := stopped.Close(); err != nil {
		t.Fatal(err)
	}
	var cfg Config
	cfg.Mail.Server, cfg.Alerts.MailTo = stopped.Addr().String(), []string{"soc@example.net"}
	cfg.Alerts.Alertmanagers = []string{"http://" + running.Addr().String(), "https://alerts.example.net"}
	l := newLocalReceivers(&cfg)
	if len(l.addresses) != 2 {
		t.Fatalf("addresses = %v, want only the two on loopback", l.addresses)
	}
	l.checkIfDue(t.Context())
	got := l.addProblems([]*pb.AlertReceiver{{Kind: "mail", Name: "soc@example.net"}, {Kind: "alertmanager", Name: running.Addr().String()}})
	if !strings.Contains(got[0].GetProblem(), cfg.Mail.Server) || got[1].GetProblem() != "" {
		t.Errorf("addProblems() = %v, want a problem only for mail", got)
	}
}
