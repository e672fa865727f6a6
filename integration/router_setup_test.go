package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
)

// setupNode configures a node with separate local addresses for IPv4, IPv6, blackhole sessions and
// upstream sessions.
const setupNode = `node: n1
data_dir: %s
api: 127.0.0.1:7400
http: 127.0.0.1:7401
bgp:
  asn: 65001
  router_id: 192.0.2.201
  local_address: 192.0.2.201
  local_address_ipv6: 2001:db8:ffff::201
  rtbh_address: 192.0.2.202
  upstream_address: 192.0.2.203
secrets: {routers-md5: %s}
`

// setupRouters defines one session with gobgpd, and three each with FRR and BIRD: for FlowSpec, for
// blackholes and for upstream blackholes. FRR's sessions are iBGP. BIRD's are eBGP, except for the
// upstream session, which must be iBGP.
const setupRouters = `
---
{kind: Router, name: frr, address: 192.0.2.211, port: 1790, asn: 65001, group: edge, validation: disabled-by-import-policy, profile: frr,
  max_prefix: 100, password_secret: routers-md5}
---
{kind: Router, name: frr-blackholes, address: 192.0.2.212, port: 1790, asn: 65001, group: edge, carries: rtbh, profile: frr,
  discard_ipv4: 192.0.2.66, max_prefix: 50}
---
{kind: Router, name: frr-upstream, address: 192.0.2.213, port: 1790, asn: 65001, carries: upstream, discard_ipv4: 192.0.2.66, max_prefix: 50}
---
{kind: Router, name: bird, address: "2001:db8:ffff::213", port: 1790, asn: 65020, group: edge, validation: disabled-by-import-policy, profile: bird,
  max_prefix: 100, multihop: 2, hold_time: 9s, password_secret: routers-md5}
---
{kind: Router, name: bird-blackholes, address: 192.0.2.214, port: 1790, asn: 65020, group: edge, carries: rtbh, profile: bird,
  discard_ipv4: 192.0.2.66, discard_ipv6: "100::1", max_prefix: 50, multihop: 2}
---
{kind: Router, name: bird-upstream, address: 192.0.2.216, port: 1790, asn: 65001, carries: upstream, discard_ipv4: 192.0.2.66, max_prefix: 50}
---
{kind: Upstream, name: transit-a, asn: 64510, capacity: 10Gbps, tag: "65001:9001", communities: [blackhole], routers: [{router: frr-upstream}, {router: bird-upstream}]}
---
{kind: Router, name: gobgpd, address: 192.0.2.215, port: 1790, asn: 65001, group: edge, validation: ibgp-9117, profile: gobgp, max_prefix: 100}
`

// TestPrintedRouterSetupWorks checks that FRR, BIRD and gobgpd work with the configuration that
// `tidegate router setup` prints, once the password is filled in and the upstream sessions are
// enabled. All must receive a FlowSpec rule, and FRR and BIRD also a blackhole route and an
// upstream blackhole route. The sessions run between addresses on the loopback interface, one of
// them over IPv6.
func TestPrintedRouterSetupWorks(t *testing.T) {
	t.Parallel()
	routers.Require(t)
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	for _, a := range []string{
		"192.0.2.201/32", "192.0.2.202/32", "192.0.2.203/32", "192.0.2.211/32", "192.0.2.212/32", "192.0.2.213/32",
		"192.0.2.214/32", "192.0.2.215/32", "192.0.2.216/32", "2001:db8:ffff::201/128", "2001:db8:ffff::213/128",
	} {
		if err := netns.IP("-n", l.Namespace().Name(), "address", "add", a, "dev", "lo"); err != nil {
			t.Fatal(err)
		}
	}
	data, secret := filepath.Join(l.Dir(), "n1"), "gannet-md5"
	file := writeFile(t, l, "n1.yaml", fmt.Sprintf(setupNode, data, writeFile(t, l, "md5", secret)))
	if _, err := l.Start("n1", binary, "serve", "--config", file); err != nil {
		t.Fatal(err)
	}
	admin := &cli{t: t, lab: l, servers: []string{"127.0.0.1:7400"}, tlsDir: filepath.Join(data, "pki", "admin")}
	documents := writeFile(t, l, "inventory.yaml", inventory+setupRouters)
	eventually(t, "the node accepts the documents", func(context.Context) error {
		if r := admin.run("apply", "-f", documents); r.Code != 0 {
			return errors.New(r.Stderr)
		}
		return nil
	})
	// side returns the printed configuration of one router, with the manual steps applied.
	side := func(router, format string) string {
		text := admin.mustRun("router", "setup", router, "--format", format)
		if strings.Contains(text, secret) {
			t.Errorf("router setup %s printed the password, want a placeholder", router)
		}
		byHand := strings.NewReplacer("<PASSWORD>", secret, " neighbor tidegate-"+router+" shutdown\n", "", "disabled yes;", "")
		return byHand.Replace(text)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	address := netip.MustParseAddr
	frr, err := l.StartFRRWith(ctx, side("frr", "frr")+side("frr-blackholes", "frr")+side("frr-upstream", "frr"), 65001,
		address("192.0.2.211"), address("192.0.2.212"), address("192.0.2.213"))
	if err != nil {
		t.Fatal(err)
	}
	bird, err := l.StartBIRDWith(ctx, side("bird", "bird")+side("bird-blackholes", "bird")+side("bird-upstream", "bird"), 65020, address("192.0.2.214"))
	if err != nil {
		t.Fatal(err)
	}
	gobgpd, err := l.StartGoBGPWith(ctx, side("gobgpd", "gobgp"), 65001, address("192.0.2.215"))
	if err != nil {
		t.Fatal(err)
	}
	admin.startMitigation("--target", "203.0.113.10", "--match", "proto udp", "--discard")
	admin.startMitigation("--target", "203.0.113.20", "--rtbh")
	admin.startMitigation("--target", "203.0.113.30", "--upstream", "transit-a")
	rule := routers.Plain(parseRules(t, []string{"dst 203.0.113.10/32 proto udp => discard"})[0])
	for _, r := range []routers.Router{frr, bird, gobgpd} {
		eventually(t, r.Name()+" has the rule", func(ctx context.Context) error {
			table, err := r.Table(ctx)
			if err == nil && (len(table) != 1 || !table[0].Rule.Equal(r.Shown(rule))) {
				err = fmt.Errorf("FlowSpec table = %v, want only %s", table, rule)
			}
			return err
		})
	}
	for _, r := range []routers.Router{frr, bird} {
		holes, err := routers.Blackholes(r)
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, r.Name()+" has both blackholes", func(ctx context.Context) error {
			all, err := holes.Holes(ctx)
			var got []string
			for _, h := range all {
				// Each route must discard traffic, if this router's table can show that.
				if h.Discards == holes.ShowsDiscard() {
					got = append(got, h.Prefix.String())
				}
			}
			if err == nil && (len(got) != len(all) || !slices.Equal(got, []string{"203.0.113.20/32", "203.0.113.30/32"})) {
				err = fmt.Errorf("RTBH routes = %v, want only blackholes for 203.0.113.20/32 and 203.0.113.30/32", all)
			}
			return err
		})
	}
	var p peerList
	admin.readJSON(&p, "peers")
	for _, s := range p.Peers {
		if s.State != "established" {
			t.Errorf("the session with %s is %s, want established", s.Router, s.State)
		}
	}
}
