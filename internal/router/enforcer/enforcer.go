// Package enforcer enforces rules on a Linux router: it hears FlowSpec rules and RTBH routes over BGP and has the Linux kernel
// enforce them, by nftables, in the network namespace that it runs in. It counts the packets that each rule met, which is
// the evidence that a router can give of what it did.
//
// It owns one nftables table and touches no other. Compile turns a set of rules into a Plan for that table, and says of
// each rule that the kernel cannot follow why not; Edge is the process: sessions, table, counters, status. It is no part
// of a controller and decides nothing: what a controller announces it does. `tidegate router enforce` runs it as a service
// (service.go), and `tidegate lab edge` with the lenient defaults of a lab.
package enforcer

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// Config is the file of an edge router. Keys are those of the yaml tags. The defaults are those of Load; see also LoadService.
type Config struct {
	// Listen is where controllers connect for BGP; left out: 0.0.0.0:179.
	Listen netip.AddrPort `yaml:"listen"`
	// ASN and RouterID are its own; both are mandatory.
	ASN      flowspec.ASN `yaml:"asn"`
	RouterID netip.Addr   `yaml:"router_id"`
	// HoldTime is proposed to controllers; left out: 9s, so that a controller that vanished is missed soon.
	HoldTime Duration `yaml:"hold_time"`
	// PasswordFile holds the password of all sessions (TCP-MD5, RFC 2385); left out: they have none.
	PasswordFile string `yaml:"password_file"`
	// Interfaces are those whose incoming packets the rules act on, such as that to the upstream; left out: all.
	Interfaces []string `yaml:"interfaces"`
	// Unfiltered are subinterfaces of those that are meant to have no rules. Any other is reported.
	Unfiltered []string `yaml:"unfiltered"`
	// Untracked are destinations whose fragments may pass the firewall without connection tracking during a fragmented flood.
	Untracked []netip.Prefix `yaml:"untracked"`
	// Table is the name of the nftables table, of family inet, that it makes for itself; left out: tidegate.
	Table string `yaml:"table"`
	// Socket is where `tidegate lab edge status` asks; left out: the file's own name with .sock at its end.
	Socket string `yaml:"socket"`
	// Report says to whom the router proves what it did; left out: to nobody.
	Report ReportingConfig `yaml:"report"`
	// Neighbours are the addresses that may connect; left out: any.
	Neighbours []netip.Addr `yaml:"neighbours"`
	// ExpireAfter is how long the rules outlive the process; left out: they go when it ends, and stay if it is killed.
	ExpireAfter Duration `yaml:"expire_after"`
	// Metrics is where Prometheus can scrape /metrics; left out: nowhere.
	Metrics netip.AddrPort `yaml:"metrics"`
}

// ReportingConfig says how a router reaches a cluster with its evidence.
type ReportingConfig struct {
	// Servers are the API addresses of nodes, host:port; one that answers is enough.
	Servers []string `yaml:"servers"`
	// TLSDir holds ca.pem, cert.pem and key.pem of role router; the name in the certificate is that of the Router document.
	TLSDir string `yaml:"tls_dir"`
	// Further are directories like TLSDir, one for each further Router document of the same router, such as that of its session
	// for blackhole routes. It reports under all of these names.
	Further []string `yaml:"further"`
}

// Duration is a time.Duration in the form 9s.
type Duration time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := spelling.Duration(string(b))
	*d = Duration(v)
	return err
}

// Load reads the file of an edge router. Paths in it are relative to the file. Its errors name the key and the fix.
func Load(file string) (Config, error) {
	c, err := read(file)
	if err != nil {
		return Config{}, err
	}
	if c.Socket == "" {
		c.Socket = strict.Path(filepath.Dir(file), filepath.Base(file)+".sock")
	}
	if err := c.validate(); err != nil {
		return Config{}, fmt.Errorf("cannot use %q: %w", file, err)
	}
	return c.withDefaults(), nil
}

// longestSocket is what the address of a unix socket has room for.
const longestSocket = 107

func (c *Config) validate() error {
	switch {
	case c.ASN == 0:
		return errors.New("asn: there is none; write the router's AS number, that of its Router document")
	case !c.RouterID.Is4() || c.RouterID.IsUnspecified():
		return fmt.Errorf("router_id: %q is no BGP identifier; write an IPv4 address that no other speaker has", c.RouterID)
	case c.HoldTime != 0 && time.Duration(c.HoldTime) < 3*time.Second:
		return fmt.Errorf("hold_time: %s is below 3s, the least that RFC 4271 allows", time.Duration(c.HoldTime))
	case len(c.Socket) > longestSocket:
		return fmt.Errorf("socket: %q has %d octets, the address of a socket has at most %d", c.Socket, len(c.Socket), longestSocket)
	case len(c.Report.Servers) > 0 && c.Report.TLSDir == "":
		return errors.New("report.tls_dir: there is none; name the directory that `tidegate pki issue router/NAME` wrote")
	case len(c.Report.Servers) == 0 && c.Report.TLSDir != "":
		return errors.New("report.servers: there are none; write host:port of the API of at least one node")
	}
	for _, name := range c.Interfaces {
		if name == "" || len(name) > longestInterface {
			return fmt.Errorf("interfaces: %q is no name of an interface: it has 1 to %d octets", name, longestInterface)
		}
	}
	for _, prefix := range c.Untracked {
		if !prefix.IsValid() || prefix != prefix.Masked() {
			return fmt.Errorf("untracked: %q is not a network; write a prefix without host bits, such as 203.0.113.0/24", prefix)
		}
	}
	for _, name := range c.Unfiltered {
		if slices.Contains(c.Interfaces, name) {
			return fmt.Errorf("unfiltered: %q is in interfaces too; remove it from one of the two", name)
		}
	}
	return nil
}

// longestInterface is IFNAMSIZ without its final zero.
const longestInterface = 15

func (c Config) withDefaults() Config {
	if !c.Listen.IsValid() {
		c.Listen = netip.AddrPortFrom(netip.IPv4Unspecified(), 179)
	}
	if c.HoldTime == 0 {
		c.HoldTime = Duration(9 * time.Second)
	}
	if c.Table == "" {
		c.Table = "tidegate"
	}
	return c
}

// password reads the password of the sessions; empty: there is none. The end of the line is not part of it, as in the files
// of a node.
func (c Config) password() (string, error) {
	if c.PasswordFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(c.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("cannot read password_file: %w", err)
	}
	password := strict.Secret(text)
	if password == "" {
		return "", fmt.Errorf("password_file: %q is empty; write the secret that password_secret names in the Router document", c.PasswordFile)
	}
	return password, nil
}
