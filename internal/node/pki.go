package node

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
)

// OwnPKI holds the directories of the certificate authority and the identities that a single node
// creates at its first start, if no certificates are configured.
type OwnPKI struct{ Authority, Node, Admin, Operator, Detector string }

// OwnPKIDirs returns the directories of the node's own certificate authority and identities. They may
// not exist yet.
func (c Config) OwnPKIDirs() OwnPKI {
	dir := filepath.Join(c.DataDir, "pki")
	return OwnPKI{
		Authority: filepath.Join(dir, "authority"), Node: filepath.Join(dir, "node"), Admin: filepath.Join(dir, "admin"),
		Operator: filepath.Join(dir, "operator"), Detector: filepath.Join(dir, "detector"),
	}
}

// issuesOwnCertificates reports whether the node issues its own certificates, because none are
// configured.
func (c Config) issuesOwnCertificates() bool { return c.TLS == (TLSFiles{}) }

// WillCreateAdminCertificate reports whether the node's next start creates the initial admin certificate. That is the
// case if the node is standalone, has no configured certificates, and has no admin certificate yet.
func (c Config) WillCreateAdminCertificate() bool {
	_, err := os.Stat(auth.FilesIn(c.OwnPKIDirs().Admin).Cert)
	return c.issuesOwnCertificates() && len(c.Cluster.Members) == 0 && errors.Is(err, fs.ErrNotExist)
}

// certificateFiles returns the paths of the node's certificate files.
func (c Config) certificateFiles() auth.Files {
	if c.issuesOwnCertificates() {
		return auth.FilesIn(c.OwnPKIDirs().Node)
	}
	return auth.Files{CA: c.TLS.CA, Cert: c.TLS.Cert, Key: c.TLS.Key, Trust: c.TLS.Trust}
}

// ensureOwnPKI creates any missing parts of a single node's own certificate authority and
// certificates. It also reissues certificates that lack a host or expire soon.
func ensureOwnPKI(cfg Config, log *slog.Logger) error {
	dirs := cfg.OwnPKIDirs()
	if err := pki.Provide(dirs.Authority, cfg.Cluster.Name,
		pki.Holder{Dir: dirs.Node, Role: auth.Member, Name: cfg.Node, Hosts: cfg.Hosts()},
		pki.Holder{Dir: dirs.Admin, Role: auth.Admin, Name: "admin"},
		pki.Holder{Dir: dirs.Operator, Role: auth.Operator, Name: "operator"},
		pki.Holder{Dir: dirs.Detector, Role: auth.Detector, Name: "detector"},
	); err != nil {
		return fmt.Errorf("%w: %w", ErrTLS, err)
	}
	log.Info("using this node's own CA; pass one of these certificate directories as --tls-dir",
		"admin", dirs.Admin, "operator", dirs.Operator, "detector", dirs.Detector)
	return nil
}

// Hosts returns the addresses and names at which clients may reach this node: loopback, the API's
// listen host (or the machine's addresses, for a wildcard), and the host name.
func (c Config) Hosts() []string {
	hosts := []string{"127.0.0.1", "::1", "localhost"}
	add := func(h string) {
		if h != "" && !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	host, _, _ := net.SplitHostPort(c.API) // validated when the config was read
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		for _, a := range OwnAddresses() {
			add(a.String())
		}
	} else {
		add(host)
	}
	if name, err := os.Hostname(); err == nil {
		add(name)
	}
	return hosts
}

// OwnAddresses returns the global unicast addresses of this machine's interfaces.
func OwnAddresses() []netip.Addr {
	all, _ := net.InterfaceAddrs() // An error yields no addresses.
	var out []netip.Addr
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			out = append(out, p.Addr())
		}
	}
	return out
}

// loadKeys reads the node's certificates.
func loadKeys(cfg Config, log *slog.Logger) (*auth.Keys, error) {
	k, err := auth.LoadKeys(cfg.certificateFiles(), cfg.Cluster.Name, cfg.Node, log)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTLS, err)
	}
	return k, nil
}

// watchCertificates creates the watcher that checks client certificates against the revocation
// list, and exports the number of its warnings as a metric.
func (w *wiring) watchCertificates() {
	w.certWatcher = certwatch.New(filepath.Join(w.n.cfg.DataDir, "certificates.json"), w.controller, w.n.log.With("part", "tls"))
	w.keys.SetMonitor(w.certWatcher)
	w.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tidegate_certificate_warnings", Help: "Warnings about client certificates that expire within 30 days or were refused in the last hour.",
	}, func() float64 { return float64(len(w.certWatcher.Warnings())) }))
}

// certificateWarnings returns the warnings about client certificates and about the expiry of the
// node's own certificate.
func (w *wiring) certificateWarnings() []certwatch.Warning {
	out := w.certWatcher.Warnings()
	if end, name := w.keys.Expires(), w.n.cfg.Node; time.Until(end) < auth.RenewalWarning {
		out = append(out, certwatch.Warning{
			Identity: auth.Identity{Role: auth.Member, Name: name}.Principal(),
			Text:     fmt.Sprintf("the certificate of node %s expires %s; renew it", name, end.UTC().Format(time.DateOnly)),
		})
	}
	return out
}
