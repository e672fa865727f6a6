package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// refusedSessions lists configurations with which FRR, BIRD and gobgpd refuse a correctly
// configured neighbour. Each row has its own speaker and local address. The field want maps a
// router's name to the expected part of the session's error, and omits routers to which the row
// does not apply.
var refusedSessions = []struct {
	name, asn, family string
	// The hold time that the speaker proposes; 0 selects the default.
	hold      time.Duration
	frr, bird string // configuration in addition to the AS and the family
	want      map[string]string
}{
	{name: "another AS", asn: "65999", family: "flowspec", want: map[string]string{
		"frr": "set AS 65001 for this neighbour on the router", "bird": "set AS 65001 for this neighbour on the router",
		"gobgpd": "set AS 65001 for this neighbour on the router",
	}},
	{name: "another family", asn: "65001", family: "unicast", want: map[string]string{
		"frr": "activate FlowSpec for this neighbour on the router", "bird": "activate FlowSpec for this neighbour on the router",
	}},
	{
		name: "a longer hold time", asn: "65001", family: "flowspec", hold: 3 * time.Second, bird: "min hold time 20;",
		want: map[string]string{"frr": "longer hold time than the proposed 3s", "bird": "longer hold time than the proposed 3s"},
	},
	{
		name: "no hold time", asn: "65001", family: "flowspec", frr: " neighbor %s timers 0 0\n", bird: "hold time 0;",
		want: map[string]string{"frr": "proposes hold time 0", "bird": "proposes hold time 0"},
	},
	{
		name: "shut down", asn: "65001", family: "flowspec", frr: " neighbor %s shutdown\n", bird: "disabled;",
		want: map[string]string{"frr": "a neighbour and not shut down", "bird": "a neighbour and not shut down"},
	},
}

// startRefusingRouters starts FRR, BIRD and gobgpd with one neighbour for each row of
// refusedSessions.
func startRefusingRouters(t *testing.T, l *routers.Lab) {
	t.Helper()
	frr := "router bgp 65010\n bgp router-id 127.0.0.11\n no bgp ebgp-requires-policy\n no bgp default ipv4-unicast\n bgp minimum-holdtime 20\n"
	bird := "router id 127.0.0.12;\nflow4 table ft4;\nprotocol device {}\n"
	gobgpd := fmt.Sprintf("[global.config]\nas = 65010\nrouter-id = \"127.0.0.14\"\nport = %d\nlocal-address-list = [\"127.0.0.14\"]\n", routers.Port)
	for i, r := range refusedSessions {
		us := fmt.Sprintf("127.0.1.%d", i+1)
		frr += fmt.Sprintf(" neighbor %[1]s remote-as %[2]s\n neighbor %[1]s passive\n neighbor %[1]s disable-connected-check\n", us, r.asn)
		if r.frr != "" {
			frr += fmt.Sprintf(r.frr, us)
		}
		frr += fmt.Sprintf(" address-family ipv4 %s\n  neighbor %s activate\n exit-address-family\n", r.family, us)
		channel := map[string]string{"flowspec": "flow4 { table ft4; import all; export none; };", "unicast": "ipv4 { import none; export none; };"}[r.family]
		bird += fmt.Sprintf("protocol bgp p%d { local 127.0.0.12 port %d as 65010; neighbor %s port %d as %s; multihop; strict bind on; passive on; error wait time 1, 5; %s %s }\n",
			i, routers.Port, us, 1001+i, r.asn, channel, r.bird)
		gobgpd += fmt.Sprintf("[[neighbors]]\n[neighbors.transport.config]\npassive-mode = true\n[neighbors.config]\nneighbor-address = %q\npeer-as = %s\n"+
			"[[neighbors.afi-safis]]\n[neighbors.afi-safis.config]\nafi-safi-name = \"ipv4-%s\"\n", us, r.asn, r.family)
	}
	sockets := filepath.Join(l.Dir(), "frr")
	err := os.Mkdir(sockets, 0o700)
	for name, argv := range map[string][]string{
		"frr": {
			"/usr/lib/frr/bgpd", "-S", "-Z", "-n", "-p", fmt.Sprint(routers.Port), "-l", "127.0.0.11", "-f", writeFile(t, l, "bgpd.conf", frr),
			"-i", filepath.Join(sockets, "pid"), "--vty_socket", sockets, "-P", "0", "--log", "stdout",
		},
		"bird":   {"bird", "-f", "-c", writeFile(t, l, "bird.conf", bird), "-s", filepath.Join(l.Dir(), "bird.ctl")},
		"gobgpd": {"gobgpd", "-f", writeFile(t, l, "gobgpd.toml", gobgpd), "--pprof-disable", "--api-hosts", "127.0.0.14:50051"},
	} {
		_, failed := l.Start(name, argv...)
		err = errors.Join(err, failed)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestRefusedSessionStatusNamesRemedy checks that, when a real router refuses a session, the
// speaker's status names the setting to change. The explanation must persist during further
// connection attempts.
func TestRefusedSessionStatusNamesRemedy(t *testing.T) {
	routers.Require(t)
	l := newLab(t, routers.NewLocal)
	startRefusingRouters(t, l)
	start := time.Now()
	running, stop := context.WithCancel(context.Background())
	done := make(chan error, len(refusedSessions))
	var speakers []*bgp.Speaker
	defer func() {
		stop()
		for range speakers {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	}()
	for i, r := range refusedSessions {
		us := netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)})
		s, err := bgp.New(bgp.Config{ASN: 65001, RouterID: us, LocalAddress: us, HoldTime: r.hold},
			bgp.Deps{Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(start)) + 1 }})
		if err != nil {
			t.Fatal(err)
		}
		speakers = append(speakers, s)
		go func() { done <- s.Run(running) }()
	}
	// The first connection may fail for another reason, so the test waits for the expected errors.
	said := func(context.Context) error {
		for i, r := range refusedSessions {
			for _, s := range speakers[i].Status().Sessions {
				if !strings.Contains(s.LastError, r.want[s.Router.Name]) {
					return fmt.Errorf("%s, %s: LastError = %q, want it to contain %q", s.Router.Name, r.name, s.LastError, r.want[s.Router.Name])
				}
			}
		}
		return nil
	}
	ready, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("the routers do not listen"))
	defer cancel()
	for _, address := range []string{"127.0.0.11", "127.0.0.12", "127.0.0.14"} {
		if err := routers.Until(ready, 50*time.Millisecond, listens(address)); err != nil {
			t.Fatal(err)
		}
	}
	for i, r := range refusedSessions {
		set := wanted.Set{Revision: 1, LeaseUntil: 1 << 62}
		for name, last := range map[string]byte{"frr": 11, "bird": 12, "gobgpd": 14} {
			if r.want[name] != "" {
				set.Routers = append(set.Routers, wanted.Router{
					Name: name, Address: netip.AddrFrom4([4]byte{127, 0, 0, last}), Port: routers.Port, ASN: flowspec.ASN(65010),
					Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: 100,
				})
			}
		}
		if err := speakers[i].Set(t.Context(), set); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "each session's error names the setting to change", said)
	for range 20 { // the explanation must survive further attempts
		if err := errors.Join(sleep.For(t.Context(), 200*time.Millisecond), said(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
}

// listens returns a condition that holds once the BGP port at address accepts connections.
func listens(address string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprintf("%s:%d", address, routers.Port))
		if err != nil {
			return err
		}
		return conn.Close()
	}
}
