package demo

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

// collectorName is the name in the collector's detector certificate.
const collectorName = "flows"

// collector is a child process that runs `tidegate flows --detect`. It also serves as the nodes'
// flow store.
type collector struct {
	process
	sflow string // UDP address
	url   string // base URL for queries and metrics
}

// newCollector writes the certificate and configuration of a flow collector that reports to the
// lab's nodes. It does not start the process.
func (l *lab) newCollector(ca *pki.CA, host string) (*collector, error) {
	ports, err := freePorts(host, 1)
	if err != nil {
		return nil, err
	}
	socket, err := net.ListenPacket("udp", net.JoinHostPort(host, "0"))
	if err != nil {
		return nil, fmt.Errorf("cannot find a free UDP port on %s: %w", host, err)
	}
	dir := filepath.Join(l.dir, collectorName)
	tls, config := filepath.Join(dir, "tls"), dir+".yaml"
	c := &collector{sflow: socket.LocalAddr().String(), url: "http://" + ports[0]}
	c.name, c.log = "the flow collector", dir+".log"
	c.args = []string{
		"flows", "--detect", "--detect-config", config, "--listen", c.sflow, "--answer", ports[0], "--data", filepath.Join(dir, "data"),
		"--memory", "256", "--server", strings.Join(l.apiAddresses(), ","), "--tls-dir", tls,
	}
	return c, errors.Join(socket.Close(), issueCertificate(ca, tls, auth.Detector, collectorName), os.WriteFile(config, fmt.Appendf(nil, "learn: %s\n", learnTime), 0o600))
}
