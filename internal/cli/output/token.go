package output

import pb "github.com/tidegate/tidegate/proto/tidegate/v1"

// TokenCreated prints the result of creating a token. The argument token is the secret, which is
// shown this one time. If it is empty, the secret has been written to the directory dir instead.
func (p *Printer) TokenCreated(r *pb.CreateTokenResponse, token, dir string) error {
	t := r.GetToken()
	if token != "" {
		if done, err := p.PrintValueIfStructured(map[string]any{"name": t.GetName(), "principal": t.GetPrincipal(), "expires": t.GetExpires().AsTime(), "token": token}); done {
			return err
		}
	} else if done, err := p.printIfStructured(r); done {
		return err
	}
	p.Sentence("Token %s is valid until %s; it authenticates as %s.", t.GetName(), p.formatTime(t.GetExpires()), t.GetPrincipal())
	if token == "" {
		p.Sentence("The token is stored only in %s; use that directory as --tls-dir.", dir)
		return nil
	}
	p.Sentence("The token is shown only once:")
	p.Sentence("%s", token)
	return nil
}

// TokenUnconfirmed prints a new token that the cluster may or may not have stored.
func (p *Printer) TokenUnconfirmed(name, token string) error {
	if done, err := p.PrintValueIfStructured(map[string]any{"name": name, "token": token}); done {
		return err
	}
	p.Sentence("If tidegate token list shows %s, this is its token. Otherwise create it again.", name)
	p.Sentence("%s", token)
	return nil
}

// Tokens prints a table of the stored tokens, including revoked and expired ones.
func (p *Printer) Tokens(r *pb.ListTokensResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{
		head: []string{"TOKEN", "PRINCIPAL", "STATE", "UNTIL", "BY", "REASON"}, emptyText: "There are no tokens.",
		optional: []string{"BY", "REASON"}, truncatable: []string{"REASON", "BY", "STATE", "PRINCIPAL"},
	}
	for _, k := range r.GetTokens() {
		state, until := cell{k.GetState(), green}, k.GetExpires()
		switch k.GetState() {
		case "revoked":
			state, until = cell{"revoked by " + k.GetRevokedBy(), yellow}, k.GetRevoked()
		case "expired":
			state = cell{"expired", yellow}
		}
		t.add(cell{k.GetName(), bold}, cell{text: k.GetPrincipal()}, state, cell{text: p.formatTime(until)}, cell{text: k.GetBy()}, cell{text: orDash(k.GetReason())})
	}
	p.printTable(t)
	p.warnIfStale(r.GetRead())
	return nil
}

// TokenRevoked prints the result of revoking a token.
func (p *Printer) TokenRevoked(r *pb.RevokeTokenResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWrapped(normal, "%s.", r.GetText())
	return nil
}
