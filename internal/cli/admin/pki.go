package admin

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// PkiCommand returns the command "tidegate pki".
func PkiCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("pki", "issue, renew and revoke certificates",
		`Nodes, detectors and people identify themselves by a URI in their certificate: tidegate://CLUSTER/ROLE/NAME.
init, issue, renew and list work on the files of the built-in certificate authority (CA). status and
revoke contact the cluster, and work with any CA.`,
		pkiInitCommand(a), pkiIssueCommand(a), pkiRenewCommand(a), pkiListCommand(a),
		pkiStatusCommand(a), pkiRevokeCommand(a))
}

func pkiInitCommand(a *cli.App) *cobra.Command {
	var dir, cluster string
	c := a.NewCommand("init --dir DIR --cluster NAME", "create the CA of a cluster", "If the directory already holds that cluster's CA, nothing changes.", cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if old, err := pki.ReadCA(dir); err == nil {
				if old.Cluster != cluster {
					return &client.UsageError{Text: fmt.Sprintf("%q holds the CA of cluster %s, not %s; choose another --dir", dir, old.Cluster, cluster)}
				}
				p.Sentence("%s The CA of cluster %s is in %s.", nothingChanged, cluster, dir)
				return nil
			}
			ca, err := pki.NewCA(cluster)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if err := ca.Write(dir, false); err != nil {
				return usageErrorIfExists(err)
			}
			p.Sentence("CA of cluster %s: %s. Keep %s secret.", cluster, filepath.Join(dir, auth.CAFile), filepath.Join(dir, pki.CAKeyFile))
			return nil
		})
	c.Flags().StringVar(&dir, "dir", "pki", "directory for the CA")
	c.Flags().StringVar(&cluster, "cluster", "tidegate", "name of the cluster, as in the config files")
	return c
}

func pkiIssueCommand(a *cli.App) *cobra.Command {
	var dir, out string
	var hosts []string
	var lifetime time.Duration
	roles := make([]string, 0, len(auth.AllRoles()))
	for _, r := range auth.AllRoles() {
		roles = append(roles, string(r))
	}
	var c *cobra.Command
	c = a.NewCommand("issue ROLE/NAME --out DIR", "issue a certificate",
		fmt.Sprintf(`Issues a certificate, and writes ca.pem, cert.pem and key.pem to a directory for use as --tls-dir.
If the directory already holds such a certificate, nothing changes; pki renew replaces it.
Roles: %s.
A member certificate must list the addresses at which the node is reached:

  tidegate pki issue member/n1 --host 192.0.2.1 --host n1.example.net --out n1
  tidegate pki issue operator/alice --lifetime 90d --out alice
  tidegate pki issue operator+approver/carol --out carol
  tidegate pki issue customer/uni-a/bob --out bob`, strings.Join(roles, ", ")), cli.ExactArgs("ROLE/NAME"),
		func(_ context.Context, p *output.Printer, args []string) error {
			role, name, ok := strings.Cut(args[0], "/")
			if !ok {
				return &client.UsageError{Text: fmt.Sprintf("%q is not ROLE/NAME, e.g. operator/alice", args[0])}
			}
			ca, err := readCA(a, &dir)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			switch member := auth.Role(role) == auth.Member; {
			case member && len(hosts) == 0:
				return &client.UsageError{Text: "a member's certificate must list the addresses at which the node is reached: " +
					"add --host, e.g. --host 192.0.2.1"}
			case !member && len(hosts) > 0:
				return &client.UsageError{Text: "--host is valid only for a member's certificate; omit --host"}
			}
			b, err := ca.IssueFor(lifetime, auth.Role(role), name, hosts...)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if out == "" {
				out = name
			}
			if ca.HasEquivalent(out, b, c.Flags().Changed("lifetime")) {
				p.Sentence("%s The certificate of %s in cluster %s is in %s; tidegate pki renew replaces it.", nothingChanged, args[0], ca.Cluster, out)
				return printExpiry(p, out)
			}
			if err := b.Write(out, false); err != nil {
				return usageErrorIfExists(err)
			}
			if err := ca.Note(dir, out, b); err != nil {
				return err
			}
			p.Sentence("Certificate of %s in cluster %s: %s", args[0], ca.Cluster, out)
			return printExpiry(p, out)
		})
	c.Flags().StringVar(&dir, "dir", "", caDirUsage)
	cli.DurationVar(c.Flags(), &lifetime, "lifetime", pki.LeafLifetime, "validity period, e.g. 12h or 90d")
	c.Flags().StringVar(&out, "out", "", "directory for the certificate (default: NAME)")
	c.Flags().StringSliceVar(&hosts, "host", nil, "address or DNS name at which a member is reached; repeatable or comma-separated")
	return c
}

func pkiRenewCommand(a *cli.App) *cobra.Command {
	var dir string
	var lifetime time.Duration
	c := a.NewCommand("renew DIR", "replace a certificate in place",
		`Replaces the certificate and key in DIR with new ones for the same identity and hosts. A running node
loads them within seconds. The files keep their owner and mode. The old certificate stays valid until
it expires or is revoked.`, cli.ExactArgs("DIR"),
		func(_ context.Context, p *output.Printer, args []string) error {
			ca, err := readCA(a, &dir)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			b, err := ca.Renew(args[0], lifetime)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if err := b.Write(args[0], true); err != nil {
				return err
			}
			if err := ca.Note(dir, args[0], b); err != nil {
				return err
			}
			id, _, err := auth.FilesIn(args[0]).Identity()
			if err != nil {
				return err
			}
			p.Sentence("Certificate of %s in cluster %s was renewed: %s", id, ca.Cluster, args[0])
			return printExpiry(p, args[0])
		})
	c.Flags().StringVar(&dir, "dir", "", caDirUsage)
	cli.DurationVar(c.Flags(), &lifetime, "lifetime", 0, "validity period, e.g. 90d (default: same as the old certificate)")
	return c
}

func pkiListCommand(a *cli.App) *cobra.Command {
	var dir string
	var all bool
	c := a.NewCommand("list", "list the certificates that the CA has issued",
		`Lists the certificates that the CA has issued, with their expiry and the directory they were written
to. It reads the index that issue and renew keep next to the CA's key, which lacks certificates issued
by older versions. It queries the cluster for revocations.`, cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			ca, err := readCA(a, &dir)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			list, err := pki.ReadIssued(dir)
			if err != nil {
				return err
			}
			known, err := fetchClusterCertificates(ctx, a, ca.Cluster)
			if err != nil {
				a.PrintNotice("cannot determine which certificates are revoked: " + status.Convert(err).Message())
			}
			return p.IssuedCertificates(list, known, all, time.Now())
		})
	c.Flags().StringVar(&dir, "dir", "", caDirUsage)
	c.Flags().BoolVar(&all, "all", false, "include certificates that have been replaced by a renewal")
	return c
}

// revocationTimeout is the default timeout with which "pki list" asks the cluster for revoked
// certificates. It is short because the CA's list is also useful while the cluster is down.
const revocationTimeout = 2 * time.Second

// fetchClusterCertificates returns the certificates that the cluster has seen or revoked. It fails
// if --tls-dir belongs to a cluster with a different name.
func fetchClusterCertificates(ctx context.Context, a *cli.App, cluster string) (known *pb.ListCertificatesResponse, err error) {
	if len(a.Servers) == 0 {
		return nil, errors.New("no server is specified; set --server")
	}
	if !a.TimeoutGiven {
		a.Timeout = revocationTimeout
	}
	err = a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		_, name, err := auth.FilesIn(a.TLSDir).Identity()
		if err != nil {
			return err
		}
		if name != cluster {
			return fmt.Errorf("the CA belongs to cluster %q, but --tls-dir is for cluster %q", cluster, name)
		}
		known, err = c.Certs.ListCertificates(ctx, &pb.ListCertificatesRequest{})
		return err
	})
	return known, err
}

// usageErrorIfExists converts pki.ErrExists, the refusal to overwrite a file, to a usage error. It
// returns other errors unchanged.
func usageErrorIfExists(err error) error {
	if errors.Is(err, pki.ErrExists) {
		return &client.UsageError{Text: err.Error()}
	}
	return err
}

const caDirUsage = "directory of the CA (default: ./pki, otherwise the local node's CA)"

// readCA reads the CA in *dir. If *dir is empty, readCA sets it to ./pki, or to the local node's CA
// directory if only that contains a CA.
func readCA(a *cli.App, dir *string) (*pki.CA, error) {
	if *dir == "" {
		places := []string{"pki"}
		if a.SystemNodeDir != "" {
			plan := newnode.ClusterSpec{Dir: a.SystemNodeDir}
			places = append(places, plan.CADir())
			if cfg, err := node.ReadConfig(plan.ConfigFile()); err == nil {
				places = append(places, cfg.OwnPKIDirs().Authority)
			}
		}
		*dir = places[max(0, slices.IndexFunc(places, func(place string) bool {
			_, err := os.Stat(filepath.Join(place, auth.CAFile))
			return !errors.Is(err, fs.ErrNotExist)
		}))]
	}
	ca, err := pki.ReadCA(*dir)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w; run this as the owner of the CA's files, or with sudo", err)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w; set --dir to the pki directory that tidegate init created for this cluster", err)
	}
	return ca, err
}

func printExpiry(p *output.Printer, dir string) error {
	c, err := pki.ReadCertificate(dir)
	if err == nil {
		p.Sentence("Serial %x, expires %s.", c.SerialNumber, c.NotAfter.UTC().Format("2006-01-02 15:04 UTC"))
	}
	return err
}

func pkiStatusCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "status", "list the certificates in use and the revoked ones",
		"Lists the certificates that clients have used at all reachable nodes, and the cluster's revocation list.", cli.ExactArgs(),
		(*output.Printer).Certificates,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListCertificatesResponse, error) {
			return c.Certs.ListCertificates(ctx, &pb.ListCertificatesRequest{})
		})
}

func pkiRevokeCommand(a *cli.App) *cobra.Command {
	var dir string
	var serials []string
	c := cli.NewWriteCommand(a, "revoke ROLE/NAME|PATH", "revoke certificates on all nodes",
		`Makes every node reject the certificates, and closes their connections, streams and web UI sessions.
This cannot be undone. ROLE/NAME selects all certificates of that identity that the CA has listed or a
node has seen. Certificates issued afterwards are valid.

  tidegate pki revoke operator/dave --reason "left the team"
  tidegate pki revoke detector/fnm --serial 5f3a9c --reason "renewed"
  tidegate pki revoke ./dave/cert.pem --reason "laptop stolen"`, cli.ExactArgs("ROLE/NAME|PATH"),
		(*output.Printer).CertificatesRevoked,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.RevokeCertificatesResponse, error) {
			req := &pb.RevokeCertificatesRequest{RequestId: w.ID(), Reason: w.Reason, Identity: args[0], Serials: serials}
			if len(serials) == 0 {
				var err error
				if req.Identity, req.Serials, err = findCertificates(ctx, a, c, args[0], dir); err != nil {
					return nil, err
				}
			}
			return c.Certs.RevokeCertificates(ctx, req)
		})
	c.Flags().StringVar(&dir, "dir", "", caDirUsage)
	c.Flags().StringSliceVar(&serials, "serial", nil,
		"revoke only this hexadecimal serial number of ROLE/NAME; repeatable or comma-separated")
	return c
}

// findCertificates returns the identity and serial numbers that the argument of "pki revoke" refers
// to. The argument is a certificate's path or ROLE/NAME. For ROLE/NAME, it combines the unexpired
// certificates in the CA's list with those that the nodes have seen.
func findCertificates(ctx context.Context, a *cli.App, c *client.Client, arg, dir string) (identity string, serials []string, err error) {
	if _, err := auth.ParseIdentity(arg); err != nil || strings.HasSuffix(arg, ".pem") {
		return readCertificateIdentity(arg)
	}
	seen, err := c.Certs.ListCertificates(ctx, &pb.ListCertificatesRequest{})
	if err != nil {
		return "", nil, err
	}
	given := dir != ""
	var issued []pki.Issued
	if _, err = readCA(a, &dir); err == nil {
		issued, err = pki.ReadIssued(dir)
	}
	if err != nil && given {
		return "", nil, &client.UsageError{Text: err.Error()}
	}
	for _, one := range issued {
		if one.Who == arg && one.Until.After(a.Now()) {
			serials = append(serials, one.Serial)
		}
	}
	listed := len(serials) > 0
	for _, one := range seen.GetCertificates() {
		if one.GetIdentity() == arg {
			serials = append(serials, one.GetSerial())
		}
	}
	if len(serials) == 0 {
		return "", nil, &client.UsageError{Text: fmt.Sprintf("no valid certificate of %s is known; check the name, or give the CA's --dir, a --serial or the certificate's path", arg)}
	}
	if !listed {
		fmt.Fprintf(a.Stderr, "Warning: only certificates that a reachable node has seen are revoked. If %s has others, give the CA's --dir or a --serial.\n", arg)
	}
	slices.Sort(serials)
	return arg, slices.Compact(serials), nil
}

// readCertificateIdentity returns the identity and the serial number of the certificate at path.
func readCertificateIdentity(path string) (identity string, serials []string, err error) {
	file, err := pki.ReadCertificate(path)
	if err != nil {
		return "", nil, &client.UsageError{Text: fmt.Sprintf("%q is neither ROLE/NAME, e.g. operator/alice, nor a certificate: %s", path, err)}
	}
	c := auth.Describe([][]*x509.Certificate{{file}})
	if c.Identity == "" {
		return "", nil, &client.UsageError{Text: fmt.Sprintf("the certificate in %q has no tidegate://CLUSTER/ROLE/NAME identity", path)}
	}
	return string(c.Identity), []string{c.Serial}, nil
}
