package routers

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// enforceFormat is the --format value with which "router setup" generates the config file for
// "router enforce".
const enforceFormat setup.Format = "enforce"

// validateEnforcer returns a usage error if "router enforce" cannot serve the router in c safely.
func (f *setupFlags) validateEnforcer(c *setup.Config) error {
	var problem string
	switch r := &c.Router; {
	case r.Carries != wanted.FlowSpec || c.Reflects > 0 || c.Provider:
		problem = "--format enforce requires one of your own routers that has carries: flowspec and is not a route reflector"
	case r.TTLSecurity:
		problem = "router enforce does not support TTL security; replace ttl_security with password_secret in the Router document"
	case len(c.Outside) == 0:
		problem = "--outside is missing; name the interfaces to transit and peers, e.g. --outside eth1"
	case c.Secret != "" && f.noPassword:
		problem = "the Router document has a password_secret, which the nodes use; remove it, or omit --allow-no-password"
	case c.Secret == "" && !f.noPassword && !r.Address.IsLoopback():
		problem = fmt.Sprintf("%s has no BGP password, so any process at a node's address could install rules; "+
			"add password_secret: %[1]s to its Router document, and add --out DIR here to generate the password. "+
			"If the router is already in service, leave the document as it is, and add --out DIR --password-only. "+
			"If you trust those machines and the path, add --allow-no-password", r.Name)
	default:
		return nil
	}
	return &client.UsageError{Text: problem}
}

// renderEnforcerConfig returns the config file for "router enforce", and the steps that the
// operator must do manually.
func (f *setupFlags) renderEnforcerConfig(c *setup.Config) (text string, manualSteps []string, err error) {
	if f.passwordOnly {
		return "", nil, nil // The router keeps its config file.
	}
	if err := f.validateEnforcer(c); err != nil {
		return "", nil, err
	}
	r := &c.Router
	var neighbours, servers, interfaces []string
	for _, n := range c.Nodes {
		if !n.Address.IsValid() {
			return "", nil, &client.UsageError{Text: fmt.Sprintf("node %s does not report its BGP source address; add --node %[1]s=ADDRESS",
				n.Name)}
		}
		server, step := reportAddress(n, r.Address)
		if step != "" {
			manualSteps = append(manualSteps, step)
		}
		neighbours = append(neighbours, strconv.Quote(n.Address.String()))
		servers = append(servers, strconv.Quote(server))
	}
	for _, name := range c.Outside {
		interfaces = append(interfaces, strconv.Quote(name))
	}
	routerID := r.Address.String()
	if !r.Address.Is4() {
		routerID = "<ROUTER-ID>"
		manualSteps = append(manualSteps, routerID+": an IPv4 address of the router")
	}
	const bgpPort = 179
	var b strings.Builder
	fmt.Fprintf(&b, "# %s of router %s\n", enforcer.DefaultServiceFile, r.Name)
	fmt.Fprintf(&b, "listen: %q\n", netip.AddrPortFrom(r.Address, cmp.Or(r.Port, bgpPort)))
	fmt.Fprintf(&b, "asn: %d\nrouter_id: %s\n", r.ASN, routerID)
	fmt.Fprintf(&b, "neighbours: [%s]\ninterfaces: [%s]\n", strings.Join(neighbours, ", "), strings.Join(interfaces, ", "))
	fmt.Fprintln(&b, "metrics: 127.0.0.1:7495")
	fmt.Fprintf(&b, "report: {servers: [%s], tls_dir: %s}\n", strings.Join(servers, ", "), newnode.RouterTLSDir)
	if r.HoldTime > 0 {
		fmt.Fprintf(&b, "hold_time: %s\n", r.HoldTime)
	}
	if f.noPassword {
		fmt.Fprintln(&b, "allow_no_password: true")
	}
	if c.Secret != "" {
		fmt.Fprintln(&b, "password_file:", newnode.RouterPasswordFile)
	}
	if f.out == "" {
		const where = " beside this file, readable only by the user tidegate; --out DIR writes it for you"
		if c.Secret != "" {
			manualSteps = append(manualSteps, "put the secret "+c.Secret+" into "+newnode.RouterPasswordFile+where)
		}
		manualSteps = append(manualSteps, "put the certificate from tidegate pki issue router/"+r.Name+" into "+newnode.RouterTLSDir+where)
	}
	for _, todo := range manualSteps {
		fmt.Fprintln(&b, "# TO DO BY HAND:", todo)
	}
	return b.String(), manualSteps, nil
}

// reportAddress returns the API address at which a router reaches node n. If the node does not
// listen there yet, it also returns the step that changes this.
func reportAddress(n setup.Node, router netip.Addr) (address, step string) {
	host, port, err := net.SplitHostPort(n.API)
	if err != nil { // No cluster was asked.
		port = strconv.Itoa(newnode.DefaultPort)
	}
	fallback := net.JoinHostPort(n.Address.String(), port)
	a, _ := netip.ParseAddr(host) // A name yields the zero value.
	switch {
	case host == "" || a.IsUnspecified():
		return fallback, ""
	case plaintext.IsLoopback(host) && !router.IsLoopback():
		return fallback, fmt.Sprintf("node %s listens only on loopback; set its api to %s, so that the router can report to it", n.Name, fallback)
	}
	return n.API, ""
}

// writeEnforcerFiles writes the config file text and the router's credentials to the directory that
// --out names, or only the password with --password-only. It returns the steps that remain for the
// operator, in order.
func (f *setupFlags) writeEnforcerFiles(a *cli.App, c *setup.Config, text string) (steps []string, err error) {
	cfg, err := cli.ReadNodeConfig(cmp.Or(f.nodeConfig, filepath.Join(cmp.Or(a.SystemNodeDir, newnode.SystemDir), newnode.FileName)))
	if err != nil {
		return nil, &client.UsageError{Text: "--out needs the config file of the node that has the CA; name it with --config: " + err.Error()}
	}
	files := newnode.RouterFiles{Dir: f.out, Router: c.Router.Name, Secret: c.Secret, Config: text}
	write, copied := files.Write, "enforce*"
	if f.passwordOnly {
		files.Secret = cmp.Or(c.Secret, c.Router.Name)
		write, copied = files.WritePassword, newnode.RouterPasswordFile
	}
	created, err := write(&cfg)
	if err != nil {
		return nil, err
	}
	if created != "" && len(c.Nodes) > 1 {
		steps = append(steps, fmt.Sprintf("copy the new password %s to the other nodes, and list it as %s under secrets in their config files", created, files.Secret))
	}
	if created != "" {
		steps = append(steps, "restart each node, so that it reads the new password: systemctl restart tidegate")
	} else if f.passwordOnly {
		steps = append(steps, fmt.Sprintf("make sure that every node lists the secret %s, and has been restarted since", files.Secret))
	}
	target := filepath.Dir(enforcer.DefaultServiceFile)
	steps = append(steps, fmt.Sprintf("copy the files to the router with their owner: (cd %s && tar -c %s) | ssh root@%s tar -xC %s",
		f.out, copied, c.Router.Address, target))
	if newnode.SiteOf(&cfg) != "" { // A deployment host need not have the service's user.
		steps = append(steps, "on the router, run: chown -R tidegate: "+filepath.Join(target, copied))
	}
	if f.passwordOnly {
		// A node that closes its session withdraws its rules, but a stopped service keeps them.
		steps = append(steps, fmt.Sprintf("add password_file: %s to %s on the router", newnode.RouterPasswordFile, enforcer.DefaultServiceFile),
			fmt.Sprintf("last, and within expire_after (1m by default): stop tidegate-enforce, apply the Router document with password_secret: %s, "+
				"and start tidegate-enforce", files.Secret))
	}
	return steps, nil
}
