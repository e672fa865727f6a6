package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/routers"
)

// protectedBIRD configures BIRD with one session on each of the addresses 127.0.0.71 to 127.0.0.77,
// all with the same neighbour. BIRD never connects to the neighbour's ports, but they must differ:
// BIRD 2.0.12 runs only one session at a time per neighbour and port, and the others appear to
// refuse connections.
const protectedBIRD = `router id 127.0.0.71;
flow4 table ft4;
protocol device {}
template bgp guarded {
  strict bind on; passive on; error wait time 1, 5; multihop 1;
  flow4 { table ft4; import all; export none; };
}
protocol bgp p71 from guarded { local 127.0.0.71 port %[1]d as 65020; neighbor 127.0.0.1 port 1071 as 65001; password "gannet-71"; }
protocol bgp p72 from guarded { local 127.0.0.72 port %[1]d as 65020; neighbor 127.0.0.1 port 1072 as 65001; password "gannet-72"; }
protocol bgp p73 from guarded { local 127.0.0.73 port %[1]d as 65020; neighbor 127.0.0.1 port 1073 as 65001; password "gannet-73"; }
protocol bgp p74 from guarded { local 127.0.0.74 port %[1]d as 65020; neighbor 127.0.0.1 port 1074 as 65001; ttl security on; }
protocol bgp p75 from guarded { local 127.0.0.75 port %[1]d as 65020; neighbor 127.0.0.1 port 1075 as 65001; ttl security on; password "gannet-75"; }
protocol bgp p76 from guarded { local 127.0.0.76 port %[1]d as 65020; neighbor 127.0.0.1 port 1076 as 65001; }
protocol bgp p77 from guarded { local 127.0.0.77 port %[1]d as 65020; neighbor 127.0.0.1 port 1077 as 65001; ttl security on; }
`

// TestSessionsWithTCPMD5AndTTLSecurity checks TCP-MD5 (RFC 2385) and TTL security (RFC 5082)
// against BIRD. A session must be established if both sides have the same settings. With different
// passwords, or with a protection on only one side, the speaker's status must explain the failure.
// The status must not contain a password.
func TestSessionsWithTCPMD5AndTTLSecurity(t *testing.T) {
	routers.Require(t)
	l := newLab(t, routers.NewLocal)
	_, text, _ := strings.Cut(freePort(t), ":")
	var port uint16
	if _, err := fmt.Sscan(text, &port); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Start("bird", "bird", "-f", "-c", writeFile(t, l, "bird.conf", fmt.Sprintf(protectedBIRD, port)), "-s", filepath.Join(l.Dir(), "bird.ctl")); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out waiting for the expected session states"))
	defer cancel()
	// Once birdc works, BIRD is listening.
	err := routers.Until(ctx, 50*time.Millisecond, func(ctx context.Context) error {
		return exec.CommandContext(ctx, "birdc", "-r", "-s", filepath.Join(l.Dir(), "bird.ctl"), "show", "protocols").Run()
	})
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	speaker, err := bgp.New(bgp.Config{ASN: 65001, RouterID: netip.MustParseAddr("192.0.2.1"), LocalAddress: netip.MustParseAddr("127.0.0.1"), HoldTime: 3 * time.Second},
		bgp.Deps{Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(start)) + 1 }})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	running, stop := context.WithCancel(context.Background())
	go func() { done <- speaker.Run(running) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	set := wanted.Set{Revision: 1, LeaseUntil: 1 << 62, Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}
	// The rows are the speaker's side of the sessions p71 to p77 of protectedBIRD, in order. BIRD
	// expects a password from "right", "wrong", "absent" and "all", and TTL security from "ttl",
	// "all" and "theirs".
	for i, r := range []wanted.Router{
		{Name: "right", Password: "gannet-71"},
		{Name: "wrong", Password: "petrel-72"},
		{Name: "absent"},
		{Name: "ttl", TTLSecurity: true},
		{Name: "all", TTLSecurity: true, Password: "gannet-75"},
		{Name: "ours", TTLSecurity: true},
		{Name: "theirs"},
	} {
		r.Address, r.Port, r.ASN, r.Group = netip.AddrFrom4([4]byte{127, 0, 0, byte(71 + i)}), port, 65020, "edge"
		r.Carries, r.IPv4, r.MaxRoutes = wanted.FlowSpec, true, 100
		set.Routers = append(set.Routers, r)
	}
	if err := speaker.Set(ctx, set); err != nil {
		t.Fatal(err)
	}
	state := func() (established []string, whys map[string]string) {
		whys = map[string]string{}
		for _, s := range speaker.Status().Sessions {
			whys[s.Router.Name] = s.LastError
			if s.State == wanted.SessionEstablished {
				established = append(established, s.Router.Name)
			}
		}
		return established, whys
	}
	// Wait until the matching sessions are up, and each of the others has failed with its
	// explanation.
	up := []string{"all", "right", "ttl"}
	said := map[string]string{
		"wrong": "MD5 passwords differ", "absent": "it requires an MD5 password", "ours": "TTL security is set only on this node",
		"theirs": "the router requires TTL security (ttl_security), which this node does not use",
	}
	err = routers.Until(ctx, 50*time.Millisecond, func(context.Context) error {
		established, whys := state()
		for _, name := range up {
			if !slices.Contains(established, name) {
				return fmt.Errorf("session %s is not established: %s", name, whys[name])
			}
		}
		for name, want := range said {
			if !strings.Contains(whys[name], want) {
				return fmt.Errorf("session %s: LastError = %q, want it to contain %q", name, whys[name], want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if all := fmt.Sprint(speaker.Status()); strings.Contains(all, "gannet") || strings.Contains(all, "petrel") {
		t.Errorf("Status() = %s, want no password in it", all)
	}
}
