package node

import (
	"cmp"
	"net/netip"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// These are the supported values of PolledRouter.Reader.
const (
	junosSNMP = "junos-snmp"
	iosxrGNMI = "iosxr-gnmi"
)

// Counters configures the routers whose FlowSpec counters this node polls while it is the leader.
type Counters struct {
	Interval time.Duration
	Routers  []PolledRouter
}

// PolledRouter is a router whose FlowSpec counters are polled. Either SNMP or GNMI is set,
// depending on Reader.
type PolledRouter struct {
	Name string
	// Via is the name of the route reflector through which this router receives rules, as given in
	// the reflector's Router document. If Via is empty, Name must itself be the name of a Router
	// document.
	Via     string
	Reader  string
	Address netip.AddrPort
	VRF     string
	SNMP    SNMP
	GNMI    GNMI
}

// GNMI holds the credentials for connecting to a router over gNMI. PasswordSecret is a key of
// Config.Secrets. CA, Cert and Key are paths of PEM files.
type GNMI struct {
	User, PasswordSecret string
	CA, ServerName       string
	Cert, Key            string
	Plaintext            bool
}

// readCounters reads the counters and gnmi sections. The top-level snmp and gnmi sections apply to
// routers that have none of their own.
func readCounters(s *strict.Section, dir string, secrets map[string]string, snmp SNMP) Counters {
	gnmi := readGNMI(s, dir, secrets)
	sub, ok := s.Subsection("counters")
	if !ok {
		return Counters{}
	}
	c := Counters{Interval: 10 * time.Second}
	if text := sub.Text("interval"); text != "" {
		var err error
		if c.Interval, err = spelling.Duration(text); err != nil {
			sub.AddProblem("interval", "%v", err)
		} else if c.Interval < 2*time.Second || c.Interval > 5*time.Minute {
			sub.AddProblem("interval", "%q is not between 2s and 5m", text)
		}
	}
	seen := map[string]string{}
	for _, item := range sub.List("routers") {
		r := readPolledRouter(item, dir, secrets, snmp, gnmi)
		if first, twice := seen[r.Name]; twice && r.Name != "" {
			item.AddProblem("name", "%q is already used by %s", r.Name, first)
		}
		table := r.Address.String() + " " + cmp.Or(r.VRF, "default")
		if first, twice := seen[table]; twice && r.Address.IsValid() {
			item.AddProblem("address", "%s is already used by %s, so its traffic would count twice", r.Address, first)
		}
		seen[r.Name], seen[table] = item.Path(), item.Path()
		c.Routers = append(c.Routers, r)
	}
	if len(c.Routers) == 0 {
		sub.AddProblem("routers", "is missing; write routers: [{name: edge1, reader: %s, address: 192.0.2.1}]", junosSNMP)
	}
	sub.RejectUnknownKeys()
	return c
}

func readPolledRouter(s *strict.Section, dir string, secrets map[string]string, snmp SNMP, gnmi GNMI) PolledRouter {
	r := PolledRouter{
		Name: readName(s, "name"), Via: s.Text("via"), Reader: s.Text("reader"), VRF: s.Text("vrf"), SNMP: readSNMP(s, secrets), GNMI: readGNMI(s, dir, secrets),
	}
	port := uint16(161)
	switch r.Reader {
	case junosSNMP:
		r.SNMP = cmp.Or(r.SNMP, snmp)
		if r.SNMP == (SNMP{}) {
			s.AddProblem("snmp", "is missing; write snmp: {user: tidegate, password_secret: snmp} here or at the top level")
		}
		if r.GNMI != (GNMI{}) {
			s.AddProblem("gnmi", "does not apply to the reader %s", r.Reader)
		}
	case iosxrGNMI:
		r.GNMI, port = cmp.Or(r.GNMI, gnmi), 57400
		if r.GNMI == (GNMI{}) {
			s.AddProblem("gnmi", "is missing; write gnmi: {user: tidegate, password_secret: gnmi, ca: routers.pem} here or at the top level")
		}
		if r.SNMP != (SNMP{}) {
			s.AddProblem("snmp", "does not apply to the reader %s", r.Reader)
		}
	default:
		s.AddProblem("reader", "%q is not one of %s, %s; the counters of other routers are not supported", r.Reader, junosSNMP, iosxrGNMI)
	}
	if len(r.VRF) > 64 || strings.ContainsFunc(r.VRF, notVisibleASCII) {
		s.AddProblem("vrf", "%q is not the name of a VRF or routing instance", spelling.Short(r.VRF))
	}
	text := s.Text("address")
	r.Address, _ = netip.ParseAddrPort(text)
	if !r.Address.IsValid() {
		a, _ := netip.ParseAddr(text)
		r.Address = netip.AddrPortFrom(a, port)
	}
	a := r.Address.Addr()
	isUnicast := a.IsValid() && !a.IsUnspecified() && !a.IsMulticast()
	if !isUnicast || r.Address.Port() == 0 {
		s.AddProblem("address", "%q is not a router's IP address; write 192.0.2.1, 192.0.2.1:%d or \"[2001:db8::1]:%[2]d\"", text, port)
	}
	s.RejectUnknownKeys()
	return r
}

func notVisibleASCII(c rune) bool { return c <= ' ' || c > '~' }

// readGNMI reads and validates the gnmi section under s.
func readGNMI(s *strict.Section, dir string, secrets map[string]string) GNMI {
	sub, ok := s.Subsection("gnmi")
	if !ok {
		return GNMI{}
	}
	c := GNMI{
		User: sub.Text("user"), PasswordSecret: readSecretName(sub, "password_secret", secrets), CA: resolvePath(dir, sub.Text("ca")), ServerName: sub.Text("server_name"),
		Cert: resolvePath(dir, sub.Text("cert")), Key: resolvePath(dir, sub.Text("key")),
	}
	sub.DecodeKey("plaintext", &c.Plaintext)
	switch {
	case (c.User == "") != (c.PasswordSecret == ""), c.User == "" && c.Cert == "":
		sub.AddProblem("user",
			"and password_secret are both needed, unless a client certificate is used; e.g. {user: tidegate, password_secret: gnmi}")
	case strings.ContainsFunc(c.User, notVisibleASCII):
		sub.AddProblem("user", "may only have ASCII characters, without spaces")
	case (c.Cert == "") != (c.Key == ""):
		sub.AddProblem("cert", "and key are both needed for a client certificate")
	case c.Plaintext && c.CA+c.ServerName+c.Cert != "":
		sub.AddProblem("plaintext", "cannot be combined with ca, server_name, cert or key")
	}
	sub.RejectUnknownKeys()
	return c
}
