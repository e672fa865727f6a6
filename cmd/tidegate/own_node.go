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

// callOwnNode has commands call the node of this machine, as admin, where neither a flag nor the environment says otherwise. Only root
// can read the certificate of the admin.
func (a *app) callOwnNode() {
	if a.system == "" || len(a.servers) > 0 && a.tlsDir != "" {
		return
	}
	plan := newnode.ClusterSpec{Dir: a.system}
	cfg, err := node.ReadConfig(plan.File())
	if err != nil {
		if !readable(plan.File()) {
			return // there is no node here, or not for this user
		}
		// The node may still run with the file as it was, and a typo must not block an emergency command.
		a.configError = err
		cfg, _ = node.SalvageConfig(plan.File())
	}
	admin := plan.Admin()
	ownAuthority := cfg.TLS == (node.TLSFiles{})
	if a.configError != nil { // the typo may be in the section tls
		ownAuthority = !readable(auth.FilesIn(admin).Key)
	}
	if ownAuthority {
		admin = cfg.OwnPKI().Admin
	}
	if !readable(auth.FilesIn(admin).Key) {
		return
	}
	if len(a.servers) == 0 {
		a.servers = serversOf(&cfg)
	}
	a.tlsDir = cmp.Or(a.tlsDir, admin)
}

func readable(file string) bool {
	f, err := os.Open(file)
	return err == nil && f.Close() == nil
}

// warnOfConfig names the errors in the config file of this machine's node, once.
func (a *app) warnOfConfig() {
	if a.configError == nil {
		return
	}
	a.notice("warning: the node's config file has errors, so the node would not restart. This command uses the rest of the file; " +
		"if it finds no node, add --server HOST:PORT.")
	a.complain(a.configError)
	a.configError = nil
}

// serversOf are the nodes that the file of a node names, that one first.
func serversOf(cfg *node.Config) []string {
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
	if err != nil { // only in a file with errors
		return others
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		own = net.JoinHostPort("127.0.0.1", port)
	}
	return append([]string{own}, others...)
}
