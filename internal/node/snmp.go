package node

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// SNMP holds the credentials with which this node polls router counters. The zero value disables
// polling. The secrets are keys of Config.Secrets.
type SNMP struct {
	CommunitySecret string `yaml:"community_secret" parse:"secret"` // for SNMPv2c; empty selects SNMPv3
	User            string `yaml:"user"`
	PasswordSecret  string `yaml:"password_secret" parse:"secret"`
	PrivacySecret   string `yaml:"privacy_secret" parse:"secret"`
	Hash            string `yaml:"hash" parse:"snmpHash"`
	Cipher          string `yaml:"cipher" parse:"snmpCipher"` // an empty Hash or Cipher selects the default
}

// CheckSection implements strict.Checker.
func (c *SNMP) CheckSection(s *strict.Section) {
	switch v3 := c.User != "" || c.PasswordSecret != "" || c.PrivacySecret != ""; {
	case v3 && c.CommunitySecret != "":
		s.AddProblem("community_secret", "is for SNMPv2c, but user and passwords are for SNMPv3; configure only one version")
	case v3 && (c.User == "" || c.PasswordSecret == ""):
		s.AddProblem("user", "and password_secret must be set together; e.g. {user: tidegate, password_secret: snmp}")
	case !v3 && c.CommunitySecret == "":
		s.AddProblem("", "has neither user nor community_secret; write {user: tidegate, password_secret: snmp}, or {community_secret: snmp} for SNMPv2c")
	}
	if c.PrivacySecret == "" {
		c.PrivacySecret = c.PasswordSecret
	}
}

// algorithmParser returns a parser for the name of one of the known algorithms. It also accepts
// Net-SNMP's spellings, such as AES-256-C.
func algorithmParser[T any](known map[string]T) strict.Parser {
	return func(text string) (any, error) {
		name := strings.ToLower(strings.ReplaceAll(text, "-", ""))
		name = cmp.Or(map[string]string{"aes": "aes128", "sha": "sha1"}[name], name)
		if _, ok := known[name]; !ok {
			return name, fmt.Errorf("%q is not one of %s", text, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
		return name, nil
	}
}

// newInboundMeter returns the SNMP meter for traffic that arrives from upstreams, or nil if SNMP is
// not configured.
func (w *wiring) newInboundMeter() upstream.Routers {
	c := w.n.cfg.SNMP
	if c == (SNMP{}) {
		return nil
	}
	return snmp.New(c.clientConfig(w.n.secrets))
}

// newOutboundMeter returns the SNMP meter for traffic on customer ports, or nil if SNMP is not
// configured.
func (w *wiring) newOutboundMeter() collectorhealth.Poller {
	if w.n.cfg.SNMP == (SNMP{}) {
		return nil
	}
	return snmp.NewOutbound(w.n.cfg.SNMP.clientConfig(w.n.secrets))
}

func (c SNMP) clientConfig(secrets map[string]string) snmp.Config {
	return snmp.Config{Community: secrets[c.CommunitySecret], User: c.User, Password: secrets[c.PasswordSecret], Privacy: secrets[c.PrivacySecret], Hash: c.Hash, Cipher: c.Cipher}
}

// minSNMPPasswordLen is the minimum length of an SNMPv3 password that routers accept (RFC 3414
// section 11.2), in octets.
const minSNMPPasswordLen = 8

// checkSNMP checks the top-level snmp section for passwords that routers would refuse, without
// contacting any router.
func (c *checker) checkSNMP() { c.checkSNMPSection("snmp", c.cfg.SNMP) }

func (c *checker) checkSNMPSection(subject string, s SNMP) {
	if s == (SNMP{}) {
		return
	}
	for _, name := range []string{s.PasswordSecret, s.PrivacySecret} {
		if secrets, err := readSecretFiles(map[string]string{name: c.cfg.Secrets[name]}); name != "" && err == nil && len(secrets[name]) < minSNMPPasswordLen {
			c.addFinding(Caution, subject, "the password in secrets.%s is shorter than %d characters, which routers refuse", name, minSNMPPasswordLen)
			return
		}
	}
	if s.User == "" {
		c.addFinding(Good, subject, "SNMPv2c")
		return
	}
	c.addFinding(Good, subject, "SNMPv3 as %s", s.User)
}
