package main

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) pkiStatusCommand() *cobra.Command {
	return a.newClientCommand("status", "list the certificates in use and the revoked ones",
		"Lists the certificates that clients have used at all reachable nodes, and the cluster's revocation list.", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Certs.ListCertificates(ctx, &pb.ListCertificatesRequest{})
			if err != nil {
				return err
			}
			return p.Certificates(r)
		})
}

func (a *app) pkiRevokeCommand() *cobra.Command {
	var w writeFlags
	var dir string
	var serials []string
	c := a.newClientCommand("revoke ROLE/NAME|PATH", "revoke certificates on all nodes",
		`Makes every node reject the certificates, and closes their connections, streams and web UI sessions.
This cannot be undone. ROLE/NAME selects all certificates of that identity that the CA has listed or a
node has seen. Certificates issued afterwards are valid.

  tidegate pki revoke operator/dave --reason "left the team"
  tidegate pki revoke detector/fnm --serial 5f3a9c --reason "renewed"
  tidegate pki revoke ./dave/cert.pem --reason "laptop stolen"`, exactArgs("ROLE/NAME|PATH"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			req := &pb.RevokeCertificatesRequest{RequestId: w.ensureRequestID(a), Reason: reason, Identity: args[0], Serials: serials}
			if len(serials) == 0 {
				if req.Identity, req.Serials, err = a.findCertificates(ctx, c, args[0], dir); err != nil {
					return err
				}
			}
			r, err := c.Certs.RevokeCertificates(ctx, req)
			if err != nil {
				return err
			}
			return p.CertificatesRevoked(r)
		})
	w.addFlags(c)
	c.Flags().StringVar(&dir, "dir", "", caDirUsage)
	c.Flags().StringSliceVar(&serials, "serial", nil,
		"revoke only this hexadecimal serial number of ROLE/NAME; repeatable or comma-separated")
	return c
}

// findCertificates returns the identity and serial numbers that the argument of "pki revoke" refers
// to. The argument is a certificate's path or ROLE/NAME. For ROLE/NAME, it combines the unexpired
// certificates in the CA's list with those that the nodes have seen.
func (a *app) findCertificates(ctx context.Context, c *client.Client, arg, dir string) (identity string, serials []string, err error) {
	if _, err := auth.ParseIdentity(arg); err != nil || strings.HasSuffix(arg, ".pem") {
		return readCertificateIdentity(arg)
	}
	seen, err := c.Certs.ListCertificates(ctx, &pb.ListCertificatesRequest{})
	if err != nil {
		return "", nil, err
	}
	given := dir != ""
	var issued []pki.Issued
	if _, err = a.readCA(&dir); err == nil {
		issued, err = pki.ReadIssued(dir)
	}
	if err != nil && given {
		return "", nil, &client.UsageError{Text: err.Error()}
	}
	for _, one := range issued {
		if one.Who == arg && one.Until.After(a.now()) {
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
		fmt.Fprintf(a.stderr, "Warning: only certificates that a reachable node has seen are revoked. If %s has others, give the CA's --dir or a --serial.\n", arg)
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
