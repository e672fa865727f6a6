package main

import (
	"cmp"
	"net"
	"net/netip"
	"os"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/node"
)

// defaultToLocalNode makes commands connect to this machine's node with its admin certificate. It
// sets the server list and the TLS directory, each only if no flag or environment variable has set
// it. It sets neither unless the user can read the admin key, which normally requires root.
func (a *app) defaultToLocalNode() {
	if a.systemNodeDir == "" || len(a.servers) > 0 && a.tlsDir != "" {
		return
	}
	plan := newnode.ClusterSpec{Dir: a.systemNodeDir}
	cfg, err := node.ReadConfig(plan.ConfigFile())
	if err != nil {
		if !isReadable(plan.ConfigFile()) {
			return // This machine has no node, or the user may not read its config file.
		}
		// The node may still be running with an earlier version of the file, and a typo must not
		// block an emergency command.
		a.configError = err
		cfg, _ = node.SalvageConfig(plan.ConfigFile())
	}
	admin := plan.AdminDir()
	ownAuthority := cfg.TLS == (node.TLSFiles{})
	if a.configError != nil {
		// The error may be in the tls section, so locate the admin certificate by checking which
		// key file is readable.
		ownAuthority = !isReadable(auth.FilesIn(admin).Key)
	}
	if ownAuthority {
		admin = cfg.OwnPKIDirs().Admin
	}
	if !isReadable(auth.FilesIn(admin).Key) {
		return
	}
	if len(a.servers) == 0 {
		a.servers = serversInConfig(&cfg)
	}
	a.tlsDir = cmp.Or(a.tlsDir, admin)
}

func isReadable(file string) bool {
	f, err := os.Open(file)
	return err == nil && f.Close() == nil
}

// warnOfConfigError prints the errors in the local node's config file, at most once.
func (a *app) warnOfConfigError() {
	if a.configError == nil {
		return
	}
	a.printNotice("warning: the node's config file has errors, so the node would not restart. This command uses the rest of the file; " +
		"if it finds no node, add --server HOST:PORT.")
	a.printError(a.configError)
	a.configError = nil
}

// serversInConfig returns the API addresses of the nodes in cfg, starting with the local node. A
// wildcard listen address of the local node is replaced with 127.0.0.1.
func serversInConfig(cfg *node.Config) []string {
	own := cfg.API
	var others []string
	for _, m := range cfg.Cluster.Members {
		if m.ID == cfg.Node {
			own = cmp.Or(m.API, own)
		} else if m.API != "" {
			others = append(others, m.API)
		}
	}
	host, port, err := net.SplitHostPort(own)
	if err != nil { // This happens only if the config file has errors.
		return others
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		own = net.JoinHostPort("127.0.0.1", port)
	}
	return append([]string{own}, others...)
}
