package mail

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/tidegate/tidegate/internal/lib/plaintext"
)

// exchangeScope is the scope that Microsoft 365 requires of an application that uses SMTP.
const exchangeScope = "https://outlook.office365.com/.default"

// OAuth configures XOAUTH2 with the client credentials grant (RFC 6749, section 4.4). The tags
// declare the keys in a node's config file.
type OAuth struct {
	TokenURL string `yaml:"token_url"`
	ClientID string `yaml:"client_id" required:"write the application's client ID"`
	Scope    string `yaml:"scope"` // defaults to Microsoft 365's scope
}

// accessToken returns the cached token, or requests a new one.
func (s *Sender) accessToken(ctx context.Context) (string, error) {
	if s.token.Valid() {
		return s.token.AccessToken, nil
	}
	ctx, cancel := context.WithTimeout(ctx, smtpTimeout)
	defer cancel()
	ctx = context.WithValue(ctx, oauth2.HTTPClient, &http.Client{Transport: plaintext.Transport{}})
	o := s.cfg.OAuth
	grant := clientcredentials.Config{
		TokenURL: o.TokenURL, ClientID: o.ClientID, ClientSecret: s.cfg.Password, Scopes: []string{cmp.Or(o.Scope, exchangeScope)},
		AuthStyle: oauth2.AuthStyleInParams,
	}
	var err error
	if s.token, err = grant.Token(ctx); err != nil {
		return "", fmt.Errorf("cannot get an OAuth token for the mail server: %w", err)
	}
	return s.token.AccessToken, nil
}
