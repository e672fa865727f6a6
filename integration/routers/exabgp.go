package routers

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// exabgpConfig is the template of ExaBGP's configuration. ExaBGP keeps no table, so it passes the
// received messages as JSON to a helper process, which writes them to a file.
const exabgpConfig = `process dump { run {{.Dir}}/exabgp_dump.py {{.Dir}}/exabgp.json; encoder json; }
{{- range .Neighbours}}
neighbor {{.}} {
  router-id {{$.Address}}; local-address {{$.Address}}; local-as {{$.ASN}}; peer-as {{$.NeighbourASN}};
  passive true; listen {{$.Port}};
  family { ipv4 flow; ipv6 flow; }
  api { processes [ dump ]; neighbor-changes; receive { parsed; update; } }
}
{{- end}}
`

//go:embed exabgp_dump.py
var exabgpDump []byte

// exabgp is a running ExaBGP 4 daemon.
type exabgp struct {
	daemon

	mu     sync.Mutex // guards rib and offset
	rib    exabgpRIB
	offset int64 // bytes of exabgp.json parsed so far
}

// StartExaBGP starts ExaBGP and waits until it accepts TCP connections.
func (l *Lab) StartExaBGP(ctx context.Context, address netip.Addr, asn flowspec.ASN) (Router, error) {
	config, err := l.writeConfig("exabgp.conf", exabgpConfig, address, asn)
	if err != nil {
		return nil, err
	}
	err = errors.Join(os.WriteFile(filepath.Join(l.dir, "exabgp_dump.py"), exabgpDump, 0o700),
		os.WriteFile(filepath.Join(l.dir, "exabgp.json"), nil, 0o600))
	if err != nil {
		return nil, fmt.Errorf("cannot write exabgp's helper script and output file: %w", err)
	}
	p, err := l.Start("exabgp", "env", "exabgp.daemon.user=root", "exabgp.daemon.drop=false", "exabgp.tcp.bind="+address.String(), fmt.Sprintf("exabgp.tcp.port=%d", Port),
		"exabgp.api.cli=false", "exabgp.api.ack=false", "exabgp", config)
	if err != nil {
		return nil, err
	}
	r := &exabgp{daemon: daemon{Process: p, lab: l, address: address, asn: asn}}
	return r, r.waitUntilReady(ctx, func(ctx context.Context) error {
		return l.ns.Do(func() error {
			// Connect from an address that no neighbour has, or ExaBGP would mistake the probe for
			// that neighbour.
			d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(nonNeighbourAddress(), 0))}
			c, err := d.DialContext(ctx, "tcp", netip.AddrPortFrom(address, Port).String())
			if err != nil {
				return err
			}
			return c.Close()
		})
	})
}

// Table implements Router.
func (r *exabgp) Table(ctx context.Context) ([]Seen, error) {
	entries, err := r.Entries(ctx)
	return fullyParsedPaths("exabgp", entries, err)
}

// Entries implements Lister. It applies the lines that the helper process has written since the
// last call, and returns the resulting table.
func (r *exabgp) Entries(context.Context) ([]Entry, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f, err := os.Open(filepath.Join(r.lab.dir, "exabgp.json"))
	if err != nil {
		return nil, fmt.Errorf("cannot read exabgp's output: %w", err)
	}
	defer f.Close() //nolint:errcheck // It was only read.
	data, err := io.ReadAll(io.NewSectionReader(f, r.offset, 1<<40))
	if err != nil {
		return nil, fmt.Errorf("cannot read exabgp's output: %w", err)
	}
	whole := data[:bytes.LastIndexByte(data, '\n')+1] // The last line may be incomplete.
	for line := range bytes.Lines(whole) {
		if err := r.rib.applyLine(line); err != nil {
			return nil, fmt.Errorf("cannot parse %q from exabgp: %w", line, err)
		}
	}
	r.offset += int64(len(whole))
	return r.rib.entries(), nil
}

// nonNeighbourAddress returns a loopback address that no BGP neighbour uses.
func nonNeighbourAddress() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 99}) }
