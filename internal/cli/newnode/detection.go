package newnode

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/node"
)

const (
	// FlowsFile is the name of the file with the options of the collector's service. Relative paths
	// in it are resolved from the node's directory.
	FlowsFile           = "flows.env"
	detectorDir         = "detector"
	collectorPortOffset = 90 // added to the API port
)

// collectorURL returns the URL at which n queries the collector on the same machine.
func (p *ClusterSpec) collectorURL(n Node) string {
	scheme := "https://"
	if p.PlainQueries {
		scheme = "http://"
	}
	return scheme + p.hostPort(localAddress(n), collectorPortOffset)
}

// flowsConfigLine returns the line for n's config file that makes its collector the flow store.
func (p *ClusterSpec) flowsConfigLine(n Node) string {
	return fmt.Sprintf("flows: {collector: {url: %q}}", p.collectorURL(n))
}

// FlowsOptions returns the command-line options for `tidegate flows` on n's machine.
func (p *ClusterSpec) FlowsOptions(n Node) string {
	var listen, from []string
	for _, port := range []uint16{2055, 4739, 6343} {
		listen = append(listen, netip.AddrPortFrom(n.Address, port).String())
	}
	for _, e := range p.Exporters {
		from = append(from, e.String())
	}
	servers := []string{p.APIAddress(n)}
	for _, other := range append([]Node{p.Self}, p.Others...) {
		if other != n {
			servers = append(servers, p.APIAddress(other))
		}
	}
	for _, m := range p.listed {
		if m.ID != p.Self.Name && !slices.Contains(servers, m.API) {
			servers = append(servers, m.API)
		}
	}
	paths := "--tls-dir " + detectorDir + " --data data/flows"
	member := "tls"
	if p.isPackaged() {
		member = filepath.Join(SystemDir, member)
		paths = "--tls-dir " + filepath.Join(SystemDir, detectorDir)
	}
	if !p.PlainQueries {
		paths = "--answer-tls " + member + " " + paths
	}
	if p.Observe && !slices.Contains(p.FlowsExtra, "--observe") {
		paths += " --observe --until-live"
	}
	paths = strings.Join(append([]string{paths}, p.FlowsExtra...), " ")
	return fmt.Sprintf("--detect --listen %s --from %s --answer %s --server %s %s",
		strings.Join(listen, ","), strings.Join(from, ","), p.hostPort(localAddress(n), collectorPortOffset), strings.Join(servers, ","), paths)
}

// flowsFileText returns the content of n's FlowsFile.
func (p *ClusterSpec) flowsFileText(n Node) string {
	return fmt.Sprintf("OPTIONS=%q\n", p.FlowsOptions(n))
}

// provideCollectorCertificate gives the node directory dir a certificate for its collector, if the
// spec has exporters. All collectors get the same name, so that the same flows do not count twice
// toward a policy's quorum.
func (p *ClusterSpec) provideCollectorCertificate(own fileOwner, authority, dir string) error {
	if len(p.Exporters) == 0 {
		return nil
	}
	tls := filepath.Join(dir, detectorDir)
	if err := pki.Provide(authority, p.Cluster, pki.Holder{Dir: tls, Role: auth.Detector, Name: "flows"}); err != nil {
		return err
	}
	return own.chownAll(tls)
}

// writeCollectorFiles writes the collector's certificate and options into the node directory dir,
// if the spec has exporters. It keeps existing options that have the spec's exporters and mode.
func (p *ClusterSpec) writeCollectorFiles(own fileOwner, authority, dir string, n Node) error {
	if len(p.Exporters) == 0 {
		return nil
	}
	if err := p.provideCollectorCertificate(own, authority, dir); err != nil {
		return err
	}
	file, text := filepath.Join(dir, FlowsFile), p.flowsFileText(n)
	old, err := os.ReadFile(file)
	if err != nil {
		return own.writeNewFile(file, text)
	}
	chosen := func(text string) []string {
		return slices.DeleteFunc(parseOptionsLine(text), func(o string) bool { return o != "--observe" && !strings.HasPrefix(o, "--from ") })
	}
	if !slices.Equal(chosen(string(old)), chosen(text)) {
		return fmt.Errorf("%q already exists with different options; move it away, or add these options to it: %s", file, p.FlowsOptions(n))
	}
	return nil
}

// HasCollector reports whether the local node's directory has the options of a collector.
func (p *ClusterSpec) HasCollector() bool {
	_, err := os.Lstat(filepath.Join(p.Dir, FlowsFile))
	return err == nil
}

// canAuthenticateQueries reports whether the collector can authenticate queries with the existing
// node's TLS files. This requires that the node's certificate is valid for the collector's address,
// and that cfg does not query the collector over plain HTTP.
func (p *ClusterSpec) canAuthenticateQueries(cfg *node.Config) bool {
	certificate, err := pki.ReadCertificate(auth.FilesIn(p.tlsDir()).Cert)
	if err != nil || cfg.TLS == (node.TLSFiles{}) || strings.HasPrefix(cfg.Flows.Collector, "http://") {
		return false
	}
	return certificate.VerifyHostname(localAddress(p.Self).String()) == nil
}

// AddDetection writes the files for a flow collector on the machine of an existing node, whose
// configuration cfg must have been passed to Questions. Unless the node has a flow store, it makes
// the collector that.
func (p *ClusterSpec) AddDetection(cfg *node.Config) error {
	if !p.Self.Address.IsValid() {
		api, err := netip.ParseAddrPort(cfg.API)
		p.Self.Address = api.Addr()
		if err != nil || api.Addr().IsUnspecified() {
			return errors.New("the config file has no IP address for this node; set up the collector by hand (tidegate flows --help)")
		}
	}
	p.PlainQueries = !p.canAuthenticateQueries(cfg)
	authority := p.CADir()
	if cfg.TLS == (node.TLSFiles{}) {
		authority = cfg.OwnPKIDirs().Authority
	}
	if _, err := pki.ReadCA(authority); err != nil {
		return fmt.Errorf("%w; run this command on the machine with the certificate authority, "+
			"or issue the certificate detector/flows there (tidegate pki issue)", err)
	}
	own, err := lookupFileOwner()
	if err != nil {
		return err
	}
	if err := p.writeCollectorFiles(own, authority, p.Dir, p.Self); err != nil || cfg.Flows.HasStore() {
		return err
	}
	// An existing collector's options decide how it is queried.
	options, err := os.ReadFile(filepath.Join(p.Dir, FlowsFile))
	if err != nil {
		return err
	}
	p.PlainQueries = !slices.ContainsFunc(parseOptionsLine(string(options)), func(o string) bool { return strings.HasPrefix(o, "--answer-tls") })
	line := p.flowsConfigLine(p.Self)
	return p.editConfig(line, func(data []byte) ([]byte, error) { return withSection(data, line) })
}
