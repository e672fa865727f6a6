// Package enforcer enforces mitigations on a Linux router. It receives FlowSpec rules and RTBH
// routes over BGP and installs them with nftables in its own network namespace. It counts the
// packets that each rule matches, as evidence that the rule takes effect.
//
// Compile translates a rule set into a TableSpec, and gives a reason for each rule that the kernel
// cannot enforce. Table writes a TableSpec to one nftables table and modifies no other table.
// Enforcer runs the BGP sessions, keeps the Table up to date, polls its counters and serves a
// Status.
//
// The package is not part of a controller and makes no decisions: it enforces the routes that
// controllers announce. `tidegate router enforce` runs it as a service (see LoadService), and
// `tidegate lab edge` runs it with lenient defaults for a lab (see Load).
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
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// Config is the YAML configuration file of an Enforcer. The defaults given here are those of Load;
// LoadService uses stricter ones.
type Config struct {
	// Listen is the address on which BGP connections from controllers are accepted. The default is
	// 0.0.0.0:179.
	Listen netip.AddrPort `yaml:"listen"`
	// ASN and RouterID are this router's AS number and BGP identifier. Both are required.
	ASN      flowspec.ASN `yaml:"asn"`
	RouterID netip.Addr   `yaml:"router_id"`
	// HoldTime is the BGP hold time proposed to controllers. The default is 9s, so that a failed
	// controller is detected quickly.
	HoldTime Duration `yaml:"hold_time"`
	// PasswordFile is the file with the TCP-MD5 password (RFC 2385) of all sessions. By default,
	// sessions have no password.
	PasswordFile string `yaml:"password_file"`
	// AllowNoPassword lets the service listen beyond loopback without a PasswordFile.
	AllowNoPassword bool `yaml:"allow_no_password"`
	// Interfaces lists the interfaces whose incoming packets are filtered, such as the upstream
	// interface. By default, all interfaces are filtered.
	Interfaces []string `yaml:"interfaces"`
	// Unfiltered lists subinterfaces that are intentionally not filtered, although their parent is
	// in the field Interfaces. Any other unfiltered subinterface is reported in the status.
	Unfiltered []string `yaml:"unfiltered"`
	// Untracked lists the destinations whose fragments may pass the firewall without connection
	// tracking during a fragmented flood.
	Untracked []netip.Prefix `yaml:"untracked"`
	// Table is the name of the nftables table (family inet) that the Enforcer creates. The default
	// is tidegate.
	Table string `yaml:"table"`
	// Socket is the path of the Unix socket that `tidegate lab edge status` queries. The default is
	// the path of the configuration file with .sock appended.
	Socket string `yaml:"socket"`
	// Report configures the cluster to which the router reports its rules and counters. By default,
	// no reports are sent.
	Report ReportingConfig `yaml:"report"`
	// Neighbours lists the addresses that may open a BGP session. By default, any address may.
	Neighbours []netip.Addr `yaml:"neighbours"`
	// ExpireAfter is how long rules remain in effect after the process ends. By default, they are
	// removed on a clean exit and remain indefinitely if the process is killed.
	ExpireAfter Duration `yaml:"expire_after"`
	// Metrics is the address at which Prometheus can scrape /metrics. By default, metrics are not
	// served.
	Metrics netip.AddrPort `yaml:"metrics"`
}

// ReportingConfig configures how a router sends its rule states and counters to a cluster.
type ReportingConfig struct {
	// Servers lists the API addresses (host:port) of cluster nodes. One reachable node is enough.
	Servers []string `yaml:"servers"`
	// TLSDir is the directory with ca.pem, cert.pem and key.pem for the role "router". The name in
	// the certificate is the name of the Router document.
	TLSDir string `yaml:"tls_dir"`
	// The field Further lists additional directories like TLSDir, one for each other Router
	// document of the same router, such as the document of its RTBH session. The router reports
	// under the names in all of these certificates.
	Further []string `yaml:"further"`
}

// Duration is a time.Duration that is written as text, such as "9s".
type Duration time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := spelling.Duration(string(b))
	*d = Duration(v)
	return err
}

// Load reads and validates a configuration file and applies the defaults. Paths in the file are
// relative to its directory. Errors name the invalid key and how to fix it.
func Load(file string) (Config, error) {
	c, err := readConfig(file)
	if err != nil {
		return Config{}, err
	}
	if c.Socket == "" {
		c.Socket = strict.ResolvePath(filepath.Dir(file), filepath.Base(file)+".sock")
	}
	if err := c.validate(); err != nil {
		return Config{}, fmt.Errorf("cannot use %q: %w", file, err)
	}
	return c.withDefaults(), nil
}

// maxSocketPath is the maximum length of a Unix socket path, in bytes.
const maxSocketPath = 107

func (c *Config) validate() error {
	switch {
	case c.ASN == 0:
		return errors.New("asn: is missing; write the router's AS number, as in its Router document")
	case !c.RouterID.Is4() || c.RouterID.IsUnspecified():
		return fmt.Errorf("router_id: %q is not a valid BGP identifier; write an IPv4 address that no other speaker uses", c.RouterID)
	case c.HoldTime != 0 && time.Duration(c.HoldTime) < 3*time.Second:
		return fmt.Errorf("hold_time: %s is below 3s, the minimum that RFC 4271 allows", time.Duration(c.HoldTime))
	case len(c.Socket) > maxSocketPath:
		return fmt.Errorf("socket: %q is %d octets long, but a socket path may have at most %d", c.Socket, len(c.Socket), maxSocketPath)
	case len(c.Report.Servers) > 0 && c.Report.TLSDir == "":
		return errors.New("report.tls_dir: is missing; name the directory that `tidegate pki issue router/NAME` wrote")
	case len(c.Report.Servers) == 0 && c.Report.TLSDir != "":
		return errors.New("report.servers: is missing; write the API address (host:port) of at least one node")
	}
	for _, name := range c.Interfaces {
		if name == "" || len(name) > maxInterfaceName {
			return fmt.Errorf("interfaces: %q is not a valid interface name: it must have 1 to %d octets", name, maxInterfaceName)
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

// maxInterfaceName is the maximum length of an interface name: IFNAMSIZ without the final NUL.
const maxInterfaceName = 15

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

// readPassword returns the TCP-MD5 password, or "" if no PasswordFile is configured. A trailing
// newline is removed, as it is from a node's secret files.
func (c Config) readPassword() (string, error) {
	if c.PasswordFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(c.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("cannot read password_file: %w", err)
	}
	password := strict.ParseSecret(text)
	if password == "" {
		return "", fmt.Errorf("password_file: %q is empty; write the value of the secret named by password_secret in the Router document", c.PasswordFile)
	}
	return password, nil
}
