package admin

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
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TokenCommand returns the command "tidegate token".
func TokenCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("token", "create, list and revoke bearer tokens",
		`A bearer token replaces a certificate for programs that cannot use one. It has a role (viewer, operator,
operator+approver, detector or customer), an expiry, and a name that the audit records show. It is sent over TLS only;
the cluster keeps only its hash.`,
		tokenCreateCommand(a), tokenListCommand(a), tokenRevokeCommand(a))
}

func tokenCreateCommand(a *cli.App) *cobra.Command {
	var w cli.WriteFlags
	var req pb.CreateTokenRequest
	var lifetime time.Duration
	var out string
	c := a.NewClientCommand("create NAME --role ROLE --lifetime DURATION", "create a token, which is shown once",
		`Generates the token locally, and sends only its hash to the cluster. With --out, it creates a directory
with ca.pem and token, for use as --tls-dir. Otherwise it prints the token, which cannot be shown again.

  tidegate token create ticket-bot --role operator --lifetime 2160h --out bot --reason "ticket 4711"
  tidegate token create portal --role customer --customer uni-a --lifetime 720h --reason "their portal"`, cli.ExactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			reason, err := w.RequireReason()
			if err != nil {
				return err
			}
			_, _, cluster, err := auth.ClientFrom(a.TLSDir)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			token, stored := tokenToRetry(&w, out, args[0])
			if !stored {
				if token, err = auth.NewToken(cluster, args[0]); err != nil {
					return &client.UsageError{Text: err.Error()}
				}
			}
			hash := auth.TokenHash(token)
			req.Name = args[0]
			req.Hash = hex.EncodeToString(hash[:])
			req.Lifetime = durationpb.New(lifetime)
			req.Reason = reason
			req.RequestId = w.EnsureRequestID(a)
			if out != "" && !stored {
				if err := writeTokenDir(a, out, token); err != nil {
					return err
				}
			}
			r, err := c.Tokens.CreateToken(ctx, &req)
			switch mayExist := client.OutcomeIsUnknown(client.ExitCodeFor(err)); {
			case err == nil:
			case mayExist && out == "":
				// A retry would generate another token, so this is the only chance to show it.
				a.OmitRetryHint()
				return errors.Join(err, p.TokenUnconfirmed(args[0], token))
			case mayExist || stored || out == "":
				return err
			default:
				if removal := os.RemoveAll(out); removal != nil {
					a.PrintNotice(removal.Error())
				}
				return err
			}
			if out != "" {
				token = ""
			}
			return p.TokenCreated(r, token, out)
		})
	f := c.Flags()
	f.StringVar(&req.Role, "role", "", "role of the token: viewer, operator, operator+approver (with --person), detector or customer")
	f.StringVar(&req.Customer, "customer", "", "with --role customer: the customer that the token belongs to")
	f.StringVar(&req.Source, "source", "", "with --role detector: detector name under which the token reports (default: NAME)")
	f.StringVar(&req.Person, "person", "",
		"name of the token's user, if not you; neither you nor that user can approve requests made with the token")
	cli.DurationVar(f, &lifetime, "lifetime", 0, "validity period, at most 8784h")
	f.Uint32Var(&req.PerSecond, "per-second", 0, "rate limit in requests per second on each node (default: the role's limit)")
	f.StringVar(&out, "out", "", "directory to create, with ca.pem and token")
	cli.RequireFlags(c, "role", "lifetime")
	w.AddFlags(c)
	return c
}

// tokenToRetry returns the token with the given name that an earlier attempt has left in dir, if
// the command repeats that attempt with --request-id.
func tokenToRetry(w *cli.WriteFlags, dir, name string) (token string, ok bool) {
	if dir == "" || !w.HasRequestID() {
		return "", false
	}
	_, bearer, _, _ := auth.ClientFrom(dir) // After an error the token is empty, and thus invalid.
	_, stored, err := auth.ParseToken(string(bearer))
	return string(bearer), err == nil && stored == name
}

// writeTokenDir creates dir with the CA certificate and the token, for use as a client's --tls-dir.
// It fails if dir exists.
func writeTokenDir(a *cli.App, dir, token string) error {
	ca, err := os.ReadFile(auth.FilesIn(a.TLSDir).CA)
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		return &client.UsageError{Text: fmt.Sprintf("%q exists; name a new directory", dir)}
	} else if err != nil {
		return fmt.Errorf("cannot create directory: %w", err)
	}
	return errors.Join(os.WriteFile(filepath.Join(dir, auth.CAFile), ca, 0o644),
		os.WriteFile(filepath.Join(dir, auth.TokenFile), []byte(token+"\n"), 0o600))
}

func tokenListCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "list", "list tokens, including those that expired or were revoked in the last 30 days", "", cli.ExactArgs(),
		(*output.Printer).Tokens,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListTokensResponse, error) {
			return c.Tokens.ListTokens(ctx, &pb.ListTokensRequest{})
		})
}

func tokenRevokeCommand(a *cli.App) *cobra.Command {
	return cli.NewWriteCommand(a, "revoke NAME", "revoke a token immediately",
		"Further requests with the token are refused, and its open streams are closed.", cli.ExactArgs("NAME"),
		(*output.Printer).TokenRevoked,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.RevokeTokenResponse, error) {
			return c.Tokens.RevokeToken(ctx, &pb.RevokeTokenRequest{RequestId: w.ID(), Reason: w.Reason, Name: args[0]})
		})
}
