package auth

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/policy/ident"
)

// TokenFile is the name of the file in a TLS directory that holds a bearer token, as an alternative
// to a certificate and key.
const TokenFile = "token"

// Authorization is the gRPC metadata key that carries a bearer token, as "Bearer TOKEN" (RFC 6750
// section 2.1).
const Authorization = "authorization"

// A token consists of tokenPrefix, the cluster name, the token name and the secret, joined by
// tokenSeparator. The separator cannot occur in a name, and the whole token is valid in an HTTP
// Authorization header (b64token in RFC 6750).
const (
	tokenPrefix    = "tdg"
	tokenSeparator = "~"
	secretBytes    = 32
	maxTokenLen    = len(tokenPrefix) + 3 + 2*MaxName + 43
)

// NewToken generates a bearer token with the given name for a cluster. Its secret has 256 random
// bits, so an unsalted hash of the token is safe to store.
func NewToken(cluster, name string) (string, error) {
	for _, n := range []string{cluster, name} {
		if err := CheckName(n); err != nil {
			return "", fmt.Errorf("cannot create a token: %w", err)
		}
	}
	secret := make([]byte, secretBytes)
	_, _ = rand.Read(secret) // rand.Read never returns an error.
	return strings.Join([]string{tokenPrefix, cluster, name, base64.RawURLEncoding.EncodeToString(secret)}, tokenSeparator), nil
}

// TokenHash returns the SHA-256 hash of token, which the cluster stores instead of the token.
func TokenHash(token string) [32]byte { return sha256.Sum256([]byte(token)) }

// ParseToken returns the cluster name and the token name in token. It checks only the format. Its
// errors do not contain any part of the token.
func ParseToken(token string) (cluster, name string, err error) {
	parts := strings.Split(token, tokenSeparator)
	wellFormed := len(token) <= maxTokenLen && len(parts) == 4 && parts[0] == tokenPrefix
	if !wellFormed || CheckName(parts[1]) != nil || CheckName(parts[2]) != nil {
		return "", "", fmt.Errorf("cannot read token: %w: want %s~CLUSTER~NAME~SECRET", ErrIdentity, tokenPrefix)
	}
	secret, err := base64.RawURLEncoding.Strict().DecodeString(parts[3])
	hasLineBreak := strings.ContainsAny(parts[3], "\r\n") // The decoder skips line breaks.
	if err != nil || hasLineBreak || len(secret) != secretBytes {
		return "", "", fmt.Errorf("cannot read token: %w: its secret is not %d bytes in base64url", ErrIdentity, secretBytes)
	}
	return parts[1], parts[2], nil
}

// TokenBook looks up the cluster's token records, which hold the tokens' hashes, by token name.
type TokenBook interface {
	Token(name string) (ident.Token, bool)
}

// errInvalidToken is the one error for an unknown, wrong, expired or revoked token.
var errInvalidToken = fmt.Errorf("cannot authenticate the caller: %w: the token is unknown, expired or revoked", ErrIdentity)

// authenticateToken validates the bearer token in the call's metadata, and returns its identity and
// its rate limit in calls per second.
func (a *Authenticator) authenticateToken(ctx context.Context) (Identity, int, error) {
	list := metadata.ValueFromIncomingContext(ctx, Authorization)
	if len(list) == 0 {
		return Identity{}, 0, fmt.Errorf("cannot authenticate the caller: %w: no verified client certificate, and no token", ErrIdentity)
	}
	scheme, text, _ := strings.Cut(list[0], " ")
	if len(list) != 1 || !strings.EqualFold(scheme, "Bearer") {
		return Identity{}, 0, fmt.Errorf("cannot authenticate the caller: %w: want exactly one header %s: Bearer TOKEN", ErrIdentity,
			Authorization)
	}
	cluster, name, err := ParseToken(text)
	if err != nil {
		return Identity{}, 0, err
	}
	if cluster != a.Cluster {
		return Identity{}, 0, fmt.Errorf("cannot use token: %w: it belongs to cluster %q, but this cluster is %q", ErrIdentity,
			cluster, a.Cluster)
	}
	hash := TokenHash(text)
	known := ident.Token{}
	if a.Tokens != nil {
		known, _ = a.Tokens.Token(name)
	}
	// An unknown name leaves the hash zero, which matches no token.
	if subtle.ConstantTimeCompare(hash[:], known.Hash[:]) != 1 {
		return Identity{}, 0, errInvalidToken
	}
	return a.tokenIdentity(&known)
}

// tokenIdentity returns the identity and the rate limit of t, or errInvalidToken if t is no longer
// valid.
func (a *Authenticator) tokenIdentity(t *ident.Token) (Identity, int, error) {
	if !t.Good(a.now()) {
		return Identity{}, 0, errInvalidToken
	}
	id, err := ParseIdentity(string(t.Principal()))
	return id, t.PerSecond, err
}

// revalidateToken checks that the token named in id is still valid, and returns its rate limit. The
// token may have been revoked since this node or a forwarding node verified it.
func (a *Authenticator) revalidateToken(id Identity) (int, error) {
	if a.Tokens == nil {
		return 0, errInvalidToken
	}
	t, ok := a.Tokens.Token(id.Token)
	if !ok || t.Principal() != id.Principal() {
		return 0, errInvalidToken
	}
	_, perSecond, err := a.tokenIdentity(&t)
	return perSecond, err
}

func (a *Authenticator) now() time.Time {
	if a.Now == nil {
		return time.Now()
	}
	return a.Now()
}

// Ends returns the expiry time of the token that authenticated id. If the token is no longer valid,
// it returns the zero time and true. For an identity without a token it returns the zero time and
// false, because it does not check certificates.
func (a *Authenticator) Ends(id Identity) (at time.Time, ended bool) {
	if id.Token == "" {
		return time.Time{}, false
	}
	if _, err := a.revalidateToken(id); err != nil {
		return time.Time{}, true
	}
	t, _ := a.Tokens.Token(id.Token)
	return t.Expires, false
}

// identityIfValid returns id as a string, or an empty string if its token is no longer valid.
func (a *Authenticator) identityIfValid(id Identity) string {
	if _, ended := a.Ends(id); ended {
		return ""
	}
	return id.String()
}

// Bearer is a bearer token that a gRPC client sends with each call. It is sent only over TLS.
type Bearer string

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (b Bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{Authorization: "Bearer " + string(b)}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (Bearer) RequireTransportSecurity() bool { return true }

// String returns a placeholder, which keeps the token out of logs.
func (Bearer) String() string { return "(a token)" }

// GoString returns a placeholder, which keeps the token out of logs.
func (Bearer) GoString() string { return "(a token)" }

var _ credentials.PerRPCCredentials = Bearer("")

// ClientFrom loads the credentials of an API client from dir, which must contain ca.pem and either
// a token file or cert.pem and key.pem. The result bearer is empty unless dir contains a token.
func ClientFrom(dir string) (cfg *tls.Config, bearer Bearer, cluster string, err error) {
	f := FilesIn(dir)
	text, err := os.ReadFile(filepath.Join(dir, TokenFile))
	if errors.Is(err, fs.ErrNotExist) {
		cfg, _, cluster, err = ClientTLS(f)
		return cfg, "", cluster, err
	}
	if err != nil {
		return nil, "", "", fmt.Errorf("cannot read token: %w", err)
	}
	if _, err := os.Stat(f.Cert); err == nil {
		return nil, "", "", fmt.Errorf("%q holds both %s and %s, so the identity is ambiguous: remove one of them", dir,
			CertFile, TokenFile)
	}
	token := strings.TrimSpace(strict.ParseSecret(text))
	cluster, _, err = ParseToken(token)
	if err != nil {
		return nil, "", "", fmt.Errorf("%q: %w", filepath.Join(dir, TokenFile), err)
	}
	pool, err := loadCAPool(f.CA)
	if err != nil {
		return nil, "", "", err
	}
	cfg = clientConfig(tls.Certificate{}, pool, cluster)
	cfg.Certificates = nil
	return cfg, Bearer(token), cluster, nil
}
