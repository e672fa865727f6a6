package node

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

const countersConfigHeader = "node: n1\ndata_dir: d\nspeaker: {socket: /run/s}\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {a: a, b: b}\n"

// TestCountersConfigAppliesDefaults checks that the counters section gets the default interval and
// ports, and that routers without their own credentials use the top-level snmp or gnmi section.
func TestCountersConfigAppliesDefaults(t *testing.T) {
	t.Parallel()
	c, err := ParseConfig("n1.yaml", "/etc", []byte(countersConfigHeader+`snmp: {community_secret: a}
gnmi: {user: u, password_secret: a, ca: ca.pem}
counters:
  routers:
    - {name: e1, reader: junos-snmp, address: 192.0.2.11}
    - {name: e2, reader: junos-snmp, address: "192.0.2.11:161", vrf: blue, snmp: {community_secret: b}}
    - {name: e3, via: rr1, reader: iosxr-gnmi, address: "2001:db8::3"}
`))
	want := Counters{Interval: 10 * time.Second, Routers: []PolledRouter{
		{Name: "e1", Reader: junosSNMP, Address: netip.MustParseAddrPort("192.0.2.11:161"), SNMP: SNMP{CommunitySecret: "a"}},
		{Name: "e2", Reader: junosSNMP, Address: netip.MustParseAddrPort("192.0.2.11:161"), VRF: "blue", SNMP: SNMP{CommunitySecret: "b"}},
		{Name: "e3", Via: "rr1", Reader: iosxrGNMI, Address: netip.MustParseAddrPort("[2001:db8::3]:57400"), GNMI: GNMI{User: "u", PasswordSecret: "a", CA: "/etc/ca.pem"}},
	}}
	if diff := cmp.Diff(want, c.Counters, cmpopts.EquateComparable(netip.AddrPort{})); err != nil || diff != "" {
		t.Errorf("ParseConfig() error = %v, want nil; Counters (-want +got):\n%s", err, diff)
	}
}

// TestCountersConfigRejectsInvalidSettings checks that each invalid counters section yields an
// error that names the problem without repeating a password.
func TestCountersConfigRejectsInvalidSettings(t *testing.T) {
	t.Parallel()
	const junos, xr = "name: e1, reader: junos-snmp, address: 192.0.2.11", "name: e1, reader: iosxr-gnmi, address: 192.0.2.11"
	const snmp = ", snmp: {community_secret: a}"
	for section, want := range map[string]string{
		"interval: 10s": "routers: is missing",
		"interval: 1s":  "not between 2s and 5m",
		"routers: [{name: e1, reader: eos, address: 192.0.2.11}]":                                            "not supported",
		"routers: [{name: e1, reader: junos-snmp, address: edge1.example}]":                                  "not a router's IP address",
		"routers: [{" + junos + "}]":                                                                         "snmp: is missing",
		"routers: [{" + xr + "}]":                                                                            "gnmi: is missing",
		"routers: [{" + xr + snmp + "}]":                                                                     "does not apply",
		"routers: [{" + junos + snmp + "}, {" + junos + snmp + "}]":                                          "is already used by",
		"routers: [{" + junos + snmp + "}, {name: e2, reader: junos-snmp, address: 192.0.2.11" + snmp + "}]": "count twice",
		"routers: [{" + xr + ", gnmi: {user: u, password_secret: hunter2}}]":                                 "is not the name of one of the secrets",
		"routers: [{" + xr + ", gnmi: {user: u, password: hunter2}}]":                                        "password_secret",
		"routers: [{" + xr + ", gnmi: {cert: c.pem}}]":                                                       "and key are both needed",
		"routers: [{" + xr + ", gnmi: {user: u, password_secret: a, ca: c.pem, plaintext: true}}]":           "cannot be combined with ca",
	} {
		if _, err := ParseConfig("n1.yaml", "/etc", []byte(countersConfigHeader+"counters: {"+section+"}\n")); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("ParseConfig(counters: {%s}) error = %v, want one containing %q and no password", section, err, want)
		}
	}
}

// TestConfigCheckFlagsInsecureOrBadGNMICredentials checks the finding for a gNMI router: Good for
// usable credentials, Caution without TLS, and Bad for unusable certificate files or a non-ASCII
// password. No finding may contain the password.
func TestConfigCheckFlagsInsecureOrBadGNMICredentials(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"a": "hunter2\n", "b": "hünter2\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for keys, want := range map[string]Finding{
		"a":                  {Grade: Good, Text: "untested on hardware"},
		"a, plaintext: true": {Grade: Caution, Text: "without TLS"},
		"a, ca: missing.pem": {Grade: Bad, Text: "cannot read gnmi.ca"},
		"a, ca: a":           {Grade: Bad, Text: "no PEM certificate"},
		"a, cert: a, key: a": {Grade: Bad, Text: "cannot use gnmi.cert"},
		"b":                  {Grade: Bad, Text: "printable ASCII"},
	} {
		cfg, err := ParseConfig("n1.yaml", dir, []byte(countersConfigHeader+"gnmi: {user: u, password_secret: "+keys+"}\ncounters: {routers: [{name: e1, reader: iosxr-gnmi, address: 192.0.2.11}]}\n"))
		if err != nil {
			t.Fatal(err)
		}
		c := &checker{cfg: cfg}
		if c.checkPolledRouters(); len(c.findings) != 1 || c.findings[0].Grade != want.Grade || !strings.Contains(c.findings[0].Text, want.Text) || strings.Contains(c.findings[0].Text, "nter2") {
			t.Errorf("password_secret: %s: findings = %+v, want one like %+v without the password", keys, c.findings, want)
		}
	}
}
