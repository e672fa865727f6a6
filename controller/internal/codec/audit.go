package codec

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

func packAudit(r *policy.AuditRecord) *raftv1.AuditRecord {
	return &raftv1.AuditRecord{
		Seq: r.Seq, Index: uint64(r.Index), At: packTime(r.At), By: string(r.By), RequestId: string(r.RequestID), Reason: r.Reason,
		Kinds: mapSlice(r.Kinds, func(k policy.AuditKind) *raftv1.AuditKind {
			return &raftv1.AuditKind{Kind: k.Kind, Count: uint64(k.Count)}
		}),
		Objects: r.Objects, More: uint64(r.More), Digest: packDigest(r.Digest), Prev: packDigest(r.Prev), Hash: packDigest(r.Hash),
		Differences: r.Differences,
	}
}

func (c *codec) unpackAudit(r *raftv1.AuditRecord) *policy.AuditRecord {
	return &policy.AuditRecord{
		Seq: r.GetSeq(), Index: record.Index(r.GetIndex()), At: c.unpackTime(r.GetAt()), By: record.Principal(r.GetBy()),
		RequestID: policy.RequestID(r.GetRequestId()), Reason: r.GetReason(),
		Kinds: mapSlice(r.GetKinds(), func(k *raftv1.AuditKind) policy.AuditKind {
			return policy.AuditKind{Kind: k.GetKind(), Count: convertInt[int](c, k.GetCount())}
		}),
		Objects: r.GetObjects(), More: convertInt[int](c, r.GetMore()),
		Digest: c.unpackDigest(r.GetDigest()), Prev: c.unpackDigest(r.GetPrev()), Hash: c.unpackDigest(r.GetHash()),
		Differences: r.GetDifferences(),
	}
}
