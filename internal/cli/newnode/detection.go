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

// FlowsConfigLine returns the line for n's config file that points to the collector on the same machine.
func (p *ClusterSpec) FlowsConfigLine(n Node) string {
	scheme := "https://"
	if p.PlainQueries {
		scheme = "http://"
	}
	return fmt.Sprintf("flows: {collector: {url: %q}}", scheme+p.hostPort(localAddress(n), collectorPortOffset))
}

// withCollectorHost appends the address of n's collector to hosts, the host names for n's
// certificate, if the spec has flow exporters. The node and its collector share that server
// certificate.
func (p *ClusterSpec) withCollectorHost(hosts []string, n Node) []string {
	if local := localAddress(n).String(); len(p.Exporters) > 0 && !slices.Contains(hosts, local) {
		return append(hosts, local)
	}
	return hosts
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
	paths := "--tls-dir " + detectorDir + " --data data/flows"
	member := "tls"
	if p.Dir == SystemDir {
		member = p.tlsDir()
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

// writeCollectorFiles writes the collector's certificate and options into the node directory dir,
// if the spec has exporters. All collectors get the same name, so that the same flows do not count
// twice toward a policy's quorum.
func (p *ClusterSpec) writeCollectorFiles(own fileOwner, authority, dir string, n Node) error {
	if len(p.Exporters) == 0 {
		return nil
	}
	tls := filepath.Join(dir, detectorDir)
	file := filepath.Join(dir, FlowsFile)
	text := fmt.Sprintf("OPTIONS=%q\n", p.FlowsOptions(n))
	if err := pki.Provide(authority, p.Cluster, pki.Holder{Dir: tls, Role: auth.Detector, Name: "flows"}); err != nil {
		return err
	}
	if err := own.chownAll(tls); err != nil {
		return err
	}
	// Earlier versions wrote the file without --until-live, so accept that form too.
	earlier := strings.Replace(text, " --until-live", "", 1)
	if old, err := os.ReadFile(file); err != nil {
		return own.writeNewFile(file, text)
	} else if string(old) != text && string(old) != earlier {
		return fmt.Errorf("%q already exists with different options; move it away, or add these options to it: %s", file, p.FlowsOptions(n))
	}
	return nil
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

// AddDetection writes the files for a flow collector on the machine of an existing node. The
// argument cfg is that node's configuration.
func (p *ClusterSpec) AddDetection(cfg *node.Config) error {
	p.copyFromConfig(cfg)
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
	return p.writeCollectorFiles(own, authority, p.Dir, p.Self)
}
