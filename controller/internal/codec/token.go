package codec

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// packCredentialChange returns the protobuf form of a change that creates a bearer token or revokes
// a credential (a token, a certificate or web sign-ins). It returns nil for any other change.
func packCredentialChange(ch policy.Change) *raftv1.Change {
	switch ch := ch.(type) {
	case *policy.PutToken:
		t := &ch.Token
		return &raftv1.Change{Change: &raftv1.Change_PutToken{PutToken: &raftv1.PutToken{Token: &raftv1.Token{
			Name: t.Name, Role: t.Role, Customer: string(t.Customer), Source: t.Source, PerSecond: int64(t.PerSecond), Hash: packDigest(t.Hash),
			By: string(t.By), Reason: t.Reason, Created: packTime(t.Created), Expires: packTime(t.Expires), Revoked: packTime(t.Revoked), RevokedBy: string(t.RevokedBy),
			Person: t.Person,
		}}}}
	case *policy.RevokeToken:
		return &raftv1.Change{Change: &raftv1.Change_RevokeToken{RevokeToken: &raftv1.RevokeToken{Name: ch.Name}}}
	case *policy.RevokeCertificate:
		return &raftv1.Change{Change: &raftv1.Change_RevokeCertificate{RevokeCertificate: &raftv1.RevokeCertificate{
			Identity: string(ch.Identity), Serial: ch.Serial, By: string(ch.By), At: packTime(ch.At),
		}}}
	case *policy.RevokeSignIns:
		return &raftv1.Change{Change: &raftv1.Change_RevokeSignIns{RevokeSignIns: &raftv1.RevokeSignIns{Name: ch.Name, Index: uint64(ch.Index), At: packTime(ch.At)}}}
	}
	return nil
}

// unpackCredentialChange is the inverse of packCredentialChange. It returns nil for a change that
// does not concern credentials.
func (c *codec) unpackCredentialChange(ch *raftv1.Change) policy.Change {
	switch ch := ch.GetChange().(type) {
	case *raftv1.Change_PutToken:
		t := ch.PutToken.GetToken()
		return &policy.PutToken{Token: record.Token{
			Name: t.GetName(), Role: t.GetRole(), Customer: inventory.CustomerID(t.GetCustomer()), Source: t.GetSource(),
			PerSecond: convertInt[int](c, t.GetPerSecond()), Hash: c.unpackDigest(t.GetHash()), By: record.Principal(t.GetBy()), Reason: t.GetReason(),
			Created: c.unpackTime(t.GetCreated()), Expires: c.unpackTime(t.GetExpires()), Revoked: c.unpackTime(t.GetRevoked()), RevokedBy: record.Principal(t.GetRevokedBy()),
			Person: t.GetPerson(),
		}}
	case *raftv1.Change_RevokeToken:
		return &policy.RevokeToken{Name: ch.RevokeToken.GetName()}
	case *raftv1.Change_RevokeCertificate:
		r := ch.RevokeCertificate
		return &policy.RevokeCertificate{Identity: record.Principal(r.GetIdentity()), Serial: r.GetSerial(), By: record.Principal(r.GetBy()), At: c.unpackTime(r.GetAt())}
	case *raftv1.Change_RevokeSignIns:
		r := ch.RevokeSignIns
		return &policy.RevokeSignIns{Name: r.GetName(), Index: record.Index(r.GetIndex()), At: c.unpackTime(r.GetAt())}
	}
	return nil
}
