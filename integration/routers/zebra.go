package routers

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// StartForwardingFRR is like StartFRRWith, but also starts staticd and zebra, which installs the
// routes in the kernel of the lab's namespace. The neighbours must be outside 127.0.0.0/8, because
// zebra does not treat that range as a network, and bgpd then establishes no session.
func (l *Lab) StartForwardingFRR(ctx context.Context, text string, asn flowspec.ASN, address netip.Addr, more ...netip.Addr) (Router, error) {
	if l.ns.Name() == "" {
		return nil, errors.New("cannot start zebra without a namespace: it would change the routes of this machine")
	}
	sockets := filepath.Join(l.dir, "frr")
	if err := l.makeFRRDir(sockets); err != nil {
		return nil, err
	}
	zserv := filepath.Join(sockets, "zserv.api")
	for _, name := range []string{"zebra", "staticd"} {
		p, err := l.Start(name, filepath.Join(filepath.Dir(bgpdPath), name), "-f", os.DevNull, "-z", zserv,
			"-i", filepath.Join(sockets, name+".pid"), "--vty_socket", sockets, "-A", "127.0.0.1", "-P", "0", "--log", "stdout")
		if err != nil {
			return nil, err
		}
		err = Until(ctx, 50*time.Millisecond, func(ctx context.Context) error {
			_, err := l.commandOutput(ctx, "vtysh", "--vty_socket", sockets, "-d", name, "-c", "show version")
			return errors.Join(err, p.Check())
		})
		if err != nil {
			return nil, fmt.Errorf("%s is not ready: %w", name, err)
		}
	}
	return l.startAndConfigureFRR(ctx, text, []string{"-z", zserv}, asn, address, more...)
}

// makeFRRDir creates dir and gives it to the user frr, because zebra runs only as that user.
func (l *Lab) makeFRRDir(dir string) error {
	frr, err := user.Lookup("frr")
	if err != nil {
		return fmt.Errorf("cannot find the user of zebra: %w", err)
	}
	uid, errUID := strconv.Atoi(frr.Uid)
	gid, errGID := strconv.Atoi(frr.Gid)
	if err := errors.Join(errUID, errGID, os.Mkdir(dir, 0o700), os.Chown(dir, uid, gid), os.Chmod(l.dir, 0o711)); err != nil {
		return fmt.Errorf("cannot make the directory of zebra: %w", err)
	}
	return nil
}
