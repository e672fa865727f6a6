package main

import (
	"context"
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
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) pkiCommand() *cobra.Command {
	return a.newCommandGroup("pki", "issue, renew and revoke certificates",
		`Nodes, detectors and people identify themselves by a URI in their certificate: tidegate://CLUSTER/ROLE/NAME.
init, issue, renew and list work on the files of the built-in certificate authority (CA). status and
revoke contact the cluster, and work with any CA.`,
		a.pkiInitCommand(), a.pkiIssueCommand(), a.pkiRenewCommand(), a.pkiListCommand(),
		a.pkiStatusCommand(), a.pkiRevokeCommand())
}

func (a *app) pkiInitCommand() *cobra.Command {
	var dir, cluster string
	c := a.newCommand("init --dir DIR --cluster NAME", "create the CA of a cluster", "", exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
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

func (a *app) pkiIssueCommand() *cobra.Command {
	var dir, out string
	var hosts []string
	var lifetime time.Duration
	roles := make([]string, 0, len(auth.AllRoles()))
	for _, r := range auth.AllRoles() {
		roles = append(roles, string(r))
	}
	c := a.newCommand("issue ROLE/NAME --out DIR", "issue a certificate",
		fmt.Sprintf(`Issues a certificate, and writes ca.pem, cert.pem and key.pem to a directory for use as --tls-dir.
Roles: %s.
A member certificate must list the addresses at which the node is reached:

  tidegate pki issue member/n1 --host 192.0.2.1 --host n1.example.net --out n1
  tidegate pki issue operator/alice --lifetime 90d --out alice
  tidegate pki issue customer/uni-a/bob --out bob`, strings.Join(roles, ", ")), exactArgs("ROLE/NAME"),
		func(_ context.Context, p *output.Printer, args []string) error {
			role, name, ok := strings.Cut(args[0], "/")
			if !ok {
				return &client.UsageError{Text: fmt.Sprintf("%q is not ROLE/NAME, e.g. operator/alice", args[0])}
			}
			ca, err := a.readCA(&dir)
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
	durationVar(c.Flags(), &lifetime, "lifetime", pki.LeafLifetime, "validity period, e.g. 12h or 90d")
	c.Flags().StringVar(&out, "out", "", "directory for the certificate (default: NAME)")
	c.Flags().StringSliceVar(&hosts, "host", nil, "address or DNS name at which a member is reached; repeatable or comma-separated")
	return c
}

func (a *app) pkiRenewCommand() *cobra.Command {
	var dir string
	var lifetime time.Duration
	c := a.newCommand("renew DIR", "replace a certificate in place",
		`Replaces the certificate and key in DIR with new ones for the same identity and hosts. A running node
loads them within seconds. The files keep their owner and mode. The old certificate stays valid until
it expires or is revoked.`, exactArgs("DIR"),
		func(_ context.Context, p *output.Printer, args []string) error {
			ca, err := a.readCA(&dir)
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
	durationVar(c.Flags(), &lifetime, "lifetime", 0, "validity period, e.g. 90d (default: same as the old certificate)")
	return c
}

func (a *app) pkiListCommand() *cobra.Command {
	var dir string
	var all bool
	c := a.newCommand("list", "list the certificates that the CA has issued",
		`Lists the certificates that the CA has issued, with their expiry and the directory they were written
to. It reads the index that issue and renew keep next to the CA's key, which lacks certificates issued
by older versions. It queries the cluster for revocations.`, exactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			ca, err := a.readCA(&dir)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			list, err := pki.ReadIssued(dir)
			if err != nil {
				return err
			}
			known, err := a.fetchClusterCertificates(ctx, ca.Cluster)
			if err != nil {
				a.printNotice("cannot determine which certificates are revoked: " + status.Convert(err).Message())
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
func (a *app) fetchClusterCertificates(ctx context.Context, cluster string) (known *pb.ListCertificatesResponse, err error) {
	if len(a.servers) == 0 {
		return nil, errors.New("no server is specified; set --server")
	}
	if !a.timeoutGiven {
		a.timeout = revocationTimeout
	}
	err = a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		_, name, err := auth.FilesIn(a.tlsDir).Identity()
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
func (a *app) readCA(dir *string) (*pki.CA, error) {
	if *dir == "" {
		places := []string{"pki"}
		if a.systemNodeDir != "" {
			plan := newnode.ClusterSpec{Dir: a.systemNodeDir}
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
