package node

import (
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webhook"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// Grade is the severity of a Finding.
type Grade string

// The grades of a finding.
const (
	Good    Grade = "ok"
	Caution Grade = "caution" // the node would start
	Bad     Grade = "bad"     // the node would fail to start or work
)

// Finding is the result of one configuration check. Its field What names the checked setting.
type Finding struct {
	Grade Grade  `json:"grade"`
	What  string `json:"what"`
	Text  string `json:"text"`
}

// certificateWarningPeriod is how long before a certificate expires Check starts to warn about it.
const certificateWarningPeriod = 30 * 24 * time.Hour

// Check verifies that the resources named in cfg, such as certificates, the data directory,
// addresses and secrets, are usable on this machine. It does not start the node. It opens ports
// briefly and leaves no files behind.
func Check(cfg Config, now time.Time) []Finding {
	c := &checker{cfg: cfg, now: now}
	c.checkMembership()
	c.checkCertificates()
	c.checkMachine()
	c.checkSecrets()
	c.checkWebhooks()
	c.checkMail()
	c.checkSNMP()
	c.checkPolledRouters()
	c.checkDesk()
	c.checkCollectors()
	c.checkProbes()
	return c.findings
}

// CheckOffline runs the subset of Check that needs nothing but the config file, and thus works on any
// machine.
func CheckOffline(cfg Config) []Finding {
	c := &checker{cfg: cfg}
	c.checkMembership()
	c.addFinding(Good, "file", "valid; its certificates, secrets, directories and addresses were not checked")
	return c.findings
}

// checkDesk checks the certificate of the web UI.
func (c *checker) checkDesk() {
	d := c.cfg.Desk
	if d.Cert == "" {
		return
	}
	if _, err := strict.LoadKeyPair(d.Cert, d.Key); err != nil {
		c.addFinding(Bad, "desk.cert", "cannot use %q with desk.key %q: %s", d.Cert, d.Key, err)
		return
	}
	c.addFinding(Good, "desk.cert", "%s", d.Cert)
}

// CheckMachine runs the subset of Check that concerns this machine: the data directory, addresses,
// ports and speaker socket.
func CheckMachine(cfg Config) []Finding {
	c := &checker{cfg: cfg}
	c.checkMachine()
	return c.findings
}

func (c *checker) checkMachine() {
	c.checkDataDir()
	c.checkListenAddresses()
	c.checkBGPAddresses()
	c.checkSpeakerSocket()
}

// checker collects the findings of the checks on one Config.
type checker struct {
	cfg      Config
	now      time.Time
	findings []Finding
}

func (c *checker) addFinding(g Grade, subject, format string, args ...any) {
	c.findings = append(c.findings, Finding{Grade: g, What: subject, Text: fmt.Sprintf(format, args...)})
}

// checkMembership checks that the node listens on the addresses in its member entry, and warns
// about an even number of members.
func (c *checker) checkMembership() {
	if len(c.cfg.Cluster.Members) == 0 {
		c.addFinding(Good, "node", "%s, standalone", c.cfg.Node)
		return
	}
	var others []string
	for _, m := range c.cfg.Cluster.Members {
		if m.ID != c.cfg.Node {
			others = append(others, m.ID)
			continue
		}
		if !listensOn(c.cfg.Cluster.Raft, m.Raft) {
			c.addFinding(Caution, "cluster.raft", "listens on %s, but the other nodes connect to %s", c.cfg.Cluster.Raft, m.Raft)
		}
		if !listensOn(c.cfg.API, m.API) {
			c.addFinding(Caution, "api", "listens on %s, but the other nodes connect to %s", c.cfg.API, m.API)
		}
	}
	if len(others) == 0 {
		c.addFinding(Good, "node", "%s of cluster %s, the only member", c.cfg.Node, c.cfg.Cluster.Name)
		return
	}
	c.addFinding(Good, "node", "%s of cluster %s, with %s", c.cfg.Node, c.cfg.Cluster.Name, strings.Join(others, ", "))
	if n := len(c.cfg.Cluster.Members); n%2 == 0 {
		c.addFinding(Caution, "cluster.members", "%d members tolerate no more node failures than %d; use an odd number", n, n-1)
	}
}

// listensOn reports whether a listener with the given listen address accepts connections to the
// advertised address: the ports are equal, and the listen host is equal or a wildcard. It does not
// resolve names.
func listensOn(listen, advertised string) bool {
	lh, lp, _ := net.SplitHostPort(listen)
	ch, cp, _ := net.SplitHostPort(advertised)
	if a, err := netip.ParseAddr(lh); lh == "" || err == nil && a.IsUnspecified() {
		return lp == cp
	}
	return lh == ch && lp == cp
}

func (c *checker) checkCertificates() {
	f := c.cfg.certificateFiles()
	if c.cfg.issuesOwnCertificates() {
		if _, err := os.Stat(f.Cert); err != nil {
			c.addFinding(Good, "tls", "no certificates configured: the first start creates them in %s", filepath.Join(c.cfg.DataDir, "pki"))
			return
		}
	}
	if _, err := loadKeys(c.cfg, slog.New(slog.DiscardHandler)); err != nil {
		c.addFinding(Bad, "tls", "%s", err)
		return
	}
	cert, pool, id, _, err := f.Load()
	if err != nil {
		c.addFinding(Bad, "tls", "%s", err)
		return
	}
	left := cert.Leaf.NotAfter.Sub(c.now)
	switch _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: pool, CurrentTime: c.now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}); {
	case err != nil:
		c.addFinding(Bad, "tls", "%q cannot be verified with the CA %q: %s", f.Cert, f.CA, err)
	case left < certificateWarningPeriod:
		c.addFinding(Caution, "tls", "%s, expires on %s", id, cert.Leaf.NotAfter.Format(time.DateOnly))
	default:
		c.addFinding(Good, "tls", "%s, valid until %s", id, cert.Leaf.NotAfter.Format(time.DateOnly))
	}
	if !c.cfg.issuesOwnCertificates() { // A self-issued certificate is reissued at startup.
		c.checkCertificateHosts(cert.Leaf, id)
	}
	if info, err := os.Stat(f.Key); err == nil && info.Mode().Perm()&0o077 != 0 {
		c.addFinding(Caution, "tls.key", "%q can be read by others (mode %o); chmod 600 it", f.Key, info.Mode().Perm())
	}
}

// checkCertificateHosts checks that cert is valid for the hosts at which other nodes or clients
// connect to this node.
func (c *checker) checkCertificateHosts(cert *x509.Certificate, id auth.Identity) {
	addresses := []string{c.cfg.API}
	grade, callers := Caution, "clients" // Clients may use a different host name.
	for _, m := range c.cfg.Cluster.Members {
		if m.ID == c.cfg.Node {
			addresses = []string{m.API, m.Raft}
			grade = Bad
			callers = "the other nodes"
		}
	}
	seen := map[string]bool{}
	for _, a := range addresses {
		host, _, _ := net.SplitHostPort(a)
		ip, err := netip.ParseAddr(host)
		isWildcard := host == "" || err == nil && ip.IsUnspecified()
		if isWildcard || seen[host] {
			continue
		}
		seen[host] = true
		if err := cert.VerifyHostname(host); err != nil {
			c.addFinding(grade, "tls.cert", "the certificate of %s is not valid for %q, where %s connect to it: issue it with --host %s", id, host, callers, host)
		}
	}
}

func (c *checker) checkDataDir() {
	dir := c.cfg.DataDir
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		parent := dir
		for errors.Is(err, os.ErrNotExist) && parent != filepath.Dir(parent) {
			parent = filepath.Dir(parent)
			_, err = os.Stat(parent)
		}
		if err := checkWritable(parent); err != nil {
			c.addFinding(Bad, "data_dir", "%q does not exist and cannot be created: %s", dir, err)
			return
		}
		c.addFinding(Good, "data_dir", "%s, created at the first start", dir)
	case err != nil:
		c.addFinding(Bad, "data_dir", "%s", err)
	case !info.IsDir():
		c.addFinding(Bad, "data_dir", "%q is not a directory", dir)
	default:
		if err := checkWritable(dir); err != nil {
			c.addFinding(Bad, "data_dir", "cannot write to %q: %s", dir, err)
			return
		}
		c.addFinding(Good, "data_dir", "%s", dir)
	}
}

func checkWritable(dir string) error {
	f, err := os.CreateTemp(dir, ".tidegate-check-*")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

func (c *checker) checkListenAddresses() {
	list := []struct{ key, address string }{{"api", c.cfg.API}, {"http", c.cfg.HTTP}}
	if len(c.cfg.Cluster.Members) > 0 {
		list = append(list, struct{ key, address string }{"cluster.raft", c.cfg.Cluster.Raft})
	}
	if c.cfg.REST.Listen != "" {
		list = append(list, struct{ key, address string }{"rest.listen", c.cfg.REST.Listen})
	}
	if c.cfg.Desk.Listen != "" {
		list = append(list, struct{ key, address string }{"desk.listen", c.cfg.Desk.Listen})
	}
	for _, a := range list {
		l, err := net.Listen("tcp", a.address)
		switch {
		case errors.Is(err, syscall.EADDRINUSE):
			c.addFinding(Caution, a.key, "%s is in use: is this node already running?", a.address)
		case err != nil:
			c.addFinding(Bad, a.key, "cannot open %s: %s", a.address, explainListenError(a.address, err))
		default:
			_ = l.Close() // The listener was just a test.
			c.addFinding(Good, a.key, "%s", a.address)
		}
	}
}

// CheckAddress returns an error if the IP address does not belong to this machine. The error lists
// the machine's addresses.
func CheckAddress(a netip.Addr) error {
	l, err := net.Listen("tcp", netip.AddrPortFrom(a, 0).String())
	if err == nil {
		return l.Close() // The listener was just a test.
	}
	own := []string{"127.0.0.1"}
	for _, a := range OwnAddresses() {
		own = append(own, a.String())
	}
	return fmt.Errorf("%s is not an address of this machine, which has %s", a, strings.Join(own, ", "))
}

// explainListenError replaces err with a clearer error if listening failed because address does not
// belong to this machine.
func explainListenError(address string, err error) error {
	if a, parseErr := netip.ParseAddrPort(address); parseErr == nil && errors.Is(err, syscall.EADDRNOTAVAIL) {
		return CheckAddress(a.Addr())
	}
	return err
}

func (c *checker) checkBGPAddresses() {
	b := c.cfg.BGP
	good := true
	for _, a := range []struct {
		key     string
		address netip.Addr
	}{
		{"local_address", b.LocalAddress},
		{"local_address_ipv6", b.LocalIPv6},
		{"rtbh_address", b.RTBHAddress},
		{"rtbh_address_ipv6", b.RTBHIPv6},
		{"upstream_address", b.UpstreamAddress},
		{"upstream_address_ipv6", b.UpstreamIPv6},
	} {
		if !a.address.IsValid() {
			continue
		}
		if err := CheckAddress(a.address); err != nil {
			c.addFinding(Bad, "bgp."+a.key, "%s", err)
			good = false
		}
	}
	if good {
		c.addFinding(Good, "bgp", "AS %d, router id %s", b.ASN, b.RouterID)
	}
}

// checkSpeakerSocket checks that the speaker's socket can be created. The data directory itself is
// checked by checkDataDir.
func (c *checker) checkSpeakerSocket() {
	path := c.cfg.SpeakerSocket()
	if err := remote.CheckPath(path); err != nil {
		c.addFinding(Bad, "speaker.socket", "%s", err)
		return
	}
	if dir := filepath.Dir(path); dir != filepath.Clean(c.cfg.DataDir) {
		if err := checkWritable(dir); err != nil {
			c.addFinding(Bad, "speaker.socket", "cannot write to %q: %s", dir, err)
			return
		}
	}
	c.addFinding(Good, "speaker.socket", "%s", path)
}

func (c *checker) checkSecrets() {
	names := make([]string, 0, len(c.cfg.Secrets))
	for name := range c.cfg.Secrets {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		path := c.cfg.Secrets[name]
		if _, err := readSecretFiles(map[string]string{name: path}); err != nil {
			c.addFinding(Bad, "secrets."+name, "%s", err)
			continue
		}
		if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
			c.addFinding(Caution, "secrets."+name, "%q can be read by others (mode %o); chmod 600 it", path, info.Mode().Perm())
			continue
		}
		c.addFinding(Good, "secrets."+name, "%s", path)
	}
}

// checkWebhooks checks that the secret of each webhook is usable.
func (c *checker) checkWebhooks() {
	for i, w := range c.cfg.REST.Webhooks {
		subject := fmt.Sprintf("rest.webhooks[%d]", i)
		if w.SecretName != "" {
			secrets, err := readSecretFiles(map[string]string{w.SecretName: c.cfg.Secrets[w.SecretName]})
			if err != nil {
				continue // checkSecrets has reported it.
			}
			w.Secret = secrets[w.SecretName]
		}
		if err := webhook.CheckSecret(w.Hook); err != nil {
			c.addFinding(Bad, subject, "%s: %s", w.Name, err)
			continue
		}
		c.addFinding(Good, subject, "%s, for detector/%s", w.Name, w.Source)
	}
}
