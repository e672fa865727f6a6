package node

import (
	"cmp"
	"fmt"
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
	Interval time.Duration  `yaml:"interval" parse:"interval"`
	Routers  []PolledRouter `yaml:"routers" required:"write routers: [{name: edge1, reader: junos-snmp, address: 192.0.2.1}]"`
}

// PolledRouter is a router whose FlowSpec counters are polled. Either SNMP or GNMI is set,
// depending on Reader.
type PolledRouter struct {
	Name string `yaml:"name" parse:"name" required:""`
	// Via is the name of the route reflector through which this router receives rules, as given in
	// the reflector's Router document. If Via is empty, Name must itself be the name of a Router
	// document.
	Via     string         `yaml:"via"`
	Reader  string         `yaml:"reader"`
	Address netip.AddrPort // from the key address; its default port depends on Reader
	VRF     string         `yaml:"vrf"`
	SNMP    SNMP           `yaml:"snmp"`
	GNMI    GNMI           `yaml:"gnmi"`
}

// GNMI holds the credentials for connecting to a router over gNMI. PasswordSecret is a key of
// Config.Secrets. CA, Cert and Key are paths of PEM files.
type GNMI struct {
	User           string `yaml:"user"`
	PasswordSecret string `yaml:"password_secret" parse:"secret"`
	CA             string `yaml:"ca" parse:"path"`
	ServerName     string `yaml:"server_name"`
	Cert           string `yaml:"cert" parse:"path"`
	Key            string `yaml:"key" parse:"path"`
	Plaintext      bool   `yaml:"plaintext"`
}

// SetDefaults implements strict.Defaulter.
func (c *Counters) SetDefaults() { c.Interval = 10 * time.Second }

func parsePollInterval(text string) (any, error) {
	d, err := spelling.Duration(text)
	if err == nil && (d < 2*time.Second || d > 5*time.Minute) {
		err = fmt.Errorf("%q is not between 2s and 5m", text)
	}
	return d, err
}

// CheckSection implements strict.Checker.
func (c *Counters) CheckSection(s *strict.Section) {
	seen := map[string]int{}
	for i, r := range c.Routers {
		if first, twice := seen[r.Name]; twice && r.Name != "" {
			s.AddProblem(itemKey("routers", i, "name"), "%q is already used by counters.routers[%d]", r.Name, first)
		}
		table := r.Address.String() + " " + cmp.Or(r.VRF, "default")
		if first, twice := seen[table]; twice && r.Address.IsValid() {
			s.AddProblem(itemKey("routers", i, "address"), "%s is already used by counters.routers[%d], so its traffic would count twice", r.Address, first)
		}
		seen[r.Name] = i
		seen[table] = i
	}
}

// shareRouterCredentials applies the snmp and gnmi sections of the top level s to the routers that
// have none of their own.
func (c *Config) shareRouterCredentials(s *strict.Section) {
	for i := range c.Counters.Routers {
		switch r := &c.Counters.Routers[i]; r.Reader {
		case junosSNMP:
			r.SNMP = cmp.Or(r.SNMP, c.SNMP)
			if r.SNMP == (SNMP{}) {
				s.AddProblem(itemKey("counters.routers", i, "snmp"), "is missing; write snmp: {user: tidegate, password_secret: snmp} here or at the top level")
			}
		case iosxrGNMI:
			r.GNMI = cmp.Or(r.GNMI, c.GNMI)
			if r.GNMI == (GNMI{}) {
				s.AddProblem(itemKey("counters.routers", i, "gnmi"),
					"is missing; write gnmi: {user: tidegate, password_secret: gnmi, ca: routers.pem} here or at the top level")
			}
		}
	}
}

// CheckSection implements strict.Checker.
func (r *PolledRouter) CheckSection(s *strict.Section) {
	port := uint16(161)
	switch r.Reader {
	case junosSNMP:
		if r.GNMI != (GNMI{}) {
			s.AddProblem("gnmi", "does not apply to the reader %s", r.Reader)
		}
	case iosxrGNMI:
		port = 57400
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
}

func notVisibleASCII(c rune) bool { return c <= ' ' || c > '~' }

// CheckSection implements strict.Checker.
func (c *GNMI) CheckSection(s *strict.Section) {
	switch {
	case (c.User == "") != (c.PasswordSecret == ""), c.User == "" && c.Cert == "":
		s.AddProblem("user",
			"and password_secret are both needed, unless a client certificate is used; e.g. {user: tidegate, password_secret: gnmi}")
	case strings.ContainsFunc(c.User, notVisibleASCII):
		s.AddProblem("user", "may only have ASCII characters, without spaces")
	case (c.Cert == "") != (c.Key == ""):
		s.AddProblem("cert", "and key are both needed for a client certificate")
	case c.Plaintext && c.CA+c.ServerName+c.Cert != "":
		s.AddProblem("plaintext", "cannot be combined with ca, server_name, cert or key")
	}
}
