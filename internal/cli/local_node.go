package cli

import (
	"cmp"
	"net"
	"net/netip"
	"os"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/node"
)

// DefaultToLocalNode makes commands connect to this machine's node with its admin certificate. It
// sets the server list and the TLS directory, each only if no flag or environment variable has set
// it. It sets neither unless the user can read the admin key, which normally requires root.
func (a *App) DefaultToLocalNode() {
	if a.SystemNodeDir == "" || len(a.Servers) > 0 && a.TLSDir != "" {
		return
	}
	plan := newnode.ClusterSpec{Dir: a.SystemNodeDir}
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
	if len(a.Servers) == 0 {
		a.Servers = serversInConfig(&cfg)
	}
	a.TLSDir = cmp.Or(a.TLSDir, admin)
}

func isReadable(file string) bool {
	f, err := os.Open(file)
	return err == nil && f.Close() == nil
}

// warnOfConfigError prints the errors in the local node's config file, at most once.
func (a *App) warnOfConfigError() {
	if a.configError == nil {
		return
	}
	a.PrintNotice("warning: the node's config file has errors, so the node would not restart. This command uses the rest of the file; " +
		"if it finds no node, add --server HOST:PORT.")
	a.PrintError(a.configError)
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

// NotifyServiceManager sends state to the service manager as described in sd_notify(3). It does
// nothing if NOTIFY_SOCKET is not set.
func (a *App) NotifyServiceManager(state string) error {
	_, err := systemd.SdNotify(false, state)
	return err
}

// ReadNodeConfig reads a node's config file, and returns any failure as a usage error.
func ReadNodeConfig(file string) (node.Config, error) {
	cfg, err := node.ReadConfig(file)
	if err != nil {
		return cfg, &client.UsageError{Text: err.Error()}
	}
	return cfg, nil
}
