package node

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
)

// SNMP is how this node asks routers for counters. The zero value: not at all. Secrets are names among
// Config.Secrets.
type SNMP struct {
	CommunitySecret                     string // of SNMPv2c; empty: SNMPv3
	User, PasswordSecret, PrivacySecret string
	Hash, Cipher                        string // empty: the default
}

// readSNMP reads the section of that name.
func readSNMP(s *strict.Section, secrets map[string]string) SNMP {
	var c SNMP
	sub, ok := s.Sub("snmp")
	if !ok {
		return c
	}
	c = SNMP{
		CommunitySecret: secretIn(sub, "community_secret", secrets), User: sub.Text("user"),
		PasswordSecret: secretIn(sub, "password_secret", secrets), PrivacySecret: secretIn(sub, "privacy_secret", secrets),
	}
	c.Hash = readAlgorithm(sub, "hash", snmp.Hashes())
	c.Cipher = readAlgorithm(sub, "cipher", snmp.Ciphers())
	switch v3 := c.User != "" || c.PasswordSecret != "" || c.PrivacySecret != ""; {
	case v3 && c.CommunitySecret != "":
		sub.Bad("community_secret", "is of SNMPv2c, and user and passwords are of SNMPv3; write one of the two")
	case v3 && (c.User == "" || c.PasswordSecret == ""):
		sub.Bad("user", "needs password_secret, and the other way round; e.g. {user: tidegate, password_secret: snmp}")
	case !v3 && c.CommunitySecret == "":
		s.Bad("snmp", "has neither user nor community_secret; write {user: tidegate, password_secret: snmp}, or {community_secret: snmp} for SNMPv2c")
	}
	if c.PrivacySecret == "" {
		c.PrivacySecret = c.PasswordSecret
	}
	sub.Done()
	return c
}

// readAlgorithm reads one of the known names, also as Net-SNMP spells it: AES-256-C.
func readAlgorithm[T any](sub *strict.Section, key string, known map[string]T) string {
	text := sub.Text(key)
	name := strings.ToLower(strings.ReplaceAll(text, "-", ""))
	name = cmp.Or(map[string]string{"aes": "aes128", "sha": "sha1"}[name], name)
	if _, ok := known[name]; !ok && text != "" {
		sub.Bad(key, "%q is not one of %s", text, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
	}
	return name
}

// routerMeter reads the counters of routers; nil: they are not asked.
func (w *wiring) routerMeter() upstream.Routers {
	c := w.n.cfg.SNMP
	if c == (SNMP{}) {
		return nil
	}
	return snmp.New(c.with(w.n.secrets))
}

// portPoller reads the counters of customers' ports; nil: they are not polled.
func (w *wiring) portPoller() collectorhealth.Poller {
	if w.n.cfg.SNMP == (SNMP{}) {
		return nil
	}
	return snmp.NewOutbound(w.n.cfg.SNMP.with(w.n.secrets))
}

func (c SNMP) with(secrets map[string]string) snmp.Config {
	return snmp.Config{Community: secrets[c.CommunitySecret], User: c.User, Password: secrets[c.PasswordSecret], Privacy: secrets[c.PrivacySecret], Hash: c.Hash, Cipher: c.Cipher}
}

// shortestPassword is the least that routers take of SNMPv3 (RFC 3414 section 11.2), in octets.
const shortestPassword = 8

// snmp checks what routers would refuse. None is asked.
func (c *checker) snmp() { c.snmpSection("snmp", c.cfg.SNMP) }

func (c *checker) snmpSection(what string, s SNMP) {
	if s == (SNMP{}) {
		return
	}
	for _, name := range []string{s.PasswordSecret, s.PrivacySecret} {
		if secrets, err := readSecretFiles(map[string]string{name: c.cfg.Secrets[name]}); name != "" && err == nil && len(secrets[name]) < shortestPassword {
			c.add(Caution, what, "the password in secrets.%s is shorter than %d characters, which routers refuse", name, shortestPassword)
			return
		}
	}
	if s.User == "" {
		c.add(Good, what, "SNMPv2c")
		return
	}
	c.add(Good, what, "SNMPv3 as %s", s.User)
}
