package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) tokenCommand() *cobra.Command {
	return a.newCommandGroup("token", "create, list and revoke bearer tokens",
		`A bearer token replaces a certificate for programs that cannot use one. It has a role (viewer, operator, detector or
customer), an expiry, and a name that the audit records show. It is sent over TLS only; the cluster keeps only its hash.`,
		a.tokenCreateCommand(), a.tokenListCommand(), a.tokenRevokeCommand())
}

func (a *app) tokenCreateCommand() *cobra.Command {
	var w writeFlags
	var req pb.CreateTokenRequest
	var lifetime time.Duration
	var out string
	c := a.newClientCommand("create NAME --role ROLE --lifetime DURATION", "create a token, which is shown once",
		`Makes the token on this machine and sends only its hash to the cluster. With --out it writes a new --tls-dir with ca.pem and
token; without it the token is printed, and cannot be shown again.

  tidegate token create ticket-bot --role operator --lifetime 2160h --out bot --reason "ticket 4711"
  tidegate token create portal --role customer --customer uni-a --lifetime 720h --reason "their portal"`, exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			_, _, cluster, err := auth.ClientFrom(a.tlsDir)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			token, err := auth.NewToken(cluster, args[0])
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			hash := auth.TokenHash(token)
			req.Name = args[0]
			req.Hash = hex.EncodeToString(hash[:])
			req.Lifetime = durationpb.New(lifetime)
			req.Reason = reason
			req.RequestId = w.ensureRequestID(a)
			if out != "" {
				if err := a.writeTokenDir(out, token); err != nil {
					return err
				}
			}
			r, err := c.Tokens.CreateToken(ctx, &req)
			if err != nil {
				// Keep the --out directory, because the cluster may have stored the token despite
				// the error.
				return err
			}
			if out != "" {
				token = ""
			}
			return p.TokenMade(r, token, out)
		})
	f := c.Flags()
	f.StringVar(&req.Role, "role", "", "viewer, operator, detector or customer"+mandatorySuffix)
	f.StringVar(&req.Customer, "customer", "", "the customer, with role customer")
	f.StringVar(&req.Source, "source", "", "the detector that it reports as, with role detector (default: NAME)")
	f.StringVar(&req.Person, "person", "", "name of the person who uses it, if not you: neither of you can approve its requests")
	durationVar(f, &lifetime, "lifetime", 0, "how long it is valid, at most 8784h"+mandatorySuffix)
	f.Uint32Var(&req.PerSecond, "per-second", 0, "requests per second on each node (default: that of the role)")
	f.StringVar(&out, "out", "", "directory to make, with ca.pem and token")
	w.addFlags(c)
	return c
}

// writeTokenDir creates dir with the CA certificate and the token, for use as a client's --tls-dir.
// It fails if dir exists.
func (a *app) writeTokenDir(dir, token string) error {
	ca, err := os.ReadFile(auth.FilesIn(a.tlsDir).CA)
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		return &client.UsageError{Text: fmt.Sprintf("%q exists; name a new directory", dir)}
	} else if err != nil {
		return fmt.Errorf("cannot make directory: %w", err)
	}
	return errors.Join(os.WriteFile(filepath.Join(dir, auth.CAFile), ca, 0o644),
		os.WriteFile(filepath.Join(dir, auth.TokenFile), []byte(token+"\n"), 0o600))
}

func (a *app) tokenListCommand() *cobra.Command {
	return a.newClientCommand("list", "show the tokens, and those that ended in the last 30 days", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.Tokens.ListTokens(ctx, &pb.ListTokensRequest{})
			if err != nil {
				return err
			}
			return p.Tokens(r)
		})
}

func (a *app) tokenRevokeCommand() *cobra.Command {
	var w writeFlags
	c := a.newClientCommand("revoke NAME", "revoke a token at once", "From now on requests with it are refused, and its open streams end.", exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.requireReason()
			if err != nil {
				return err
			}
			r, err := c.Tokens.RevokeToken(ctx, &pb.RevokeTokenRequest{RequestId: w.ensureRequestID(a), Reason: reason, Name: args[0]})
			if err != nil {
				return err
			}
			return p.TokenRevoked(r)
		})
	w.addFlags(c)
	return c
}
