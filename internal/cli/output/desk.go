package output

import pb "github.com/tidegate/tidegate/proto/tidegate/v1"

// SignInLink prints a one-time sign-in URL for the web UI.
func (p *Printer) SignInLink(r *pb.CreateLinkResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.Sentence("Open this link before %s. It signs you in once:", p.formatTime(r.GetExpires()))
	p.Sentence("%s", r.GetUrl())
	return nil
}

// SignInsRevoked prints the result of revoking sign-ins to the web UI.
func (p *Printer) SignInsRevoked(r *pb.RevokeSignInsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWrapped(normal, "%s.", r.GetText())
	return nil
}
