package codec

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// packMembershipChange converts a change of the cluster's members, leader or level to its protobuf
// form. It returns nil for any other change.
func packMembershipChange(ch policy.Change) *raftv1.Change {
	switch ch := ch.(type) {
	case *policy.PutLevel:
		return &raftv1.Change{Change: &raftv1.Change_PutLevel{PutLevel: &raftv1.PutLevel{Level: uint32(ch.Level)}}}
	case *policy.PutMember:
		m := &ch.Member
		return &raftv1.Change{Change: &raftv1.Change_PutMember{PutMember: &raftv1.PutMember{Member: &raftv1.Member{
			Name: m.Name, RaftAddress: m.RaftAddress, ApiAddress: m.APIAddress, Since: packTime(m.Since), By: string(m.By),
			Removed: packTime(m.Removed), RemovedBy: string(m.RemovedBy), Why: m.Why,
		}}}}
	case *policy.RemoveMember:
		return &raftv1.Change{Change: &raftv1.Change_RemoveMember{RemoveMember: &raftv1.RemoveMember{Name: ch.Name}}}
	case *policy.MoveLeader:
		return &raftv1.Change{Change: &raftv1.Change_MoveLeader{MoveLeader: &raftv1.MoveLeader{To: ch.To}}}
	}
	return nil
}

// unpackMembershipChange converts a change of the cluster's members, leader or level from its
// protobuf form. It returns nil for any other change.
func (c *codec) unpackMembershipChange(ch *raftv1.Change) policy.Change {
	switch ch := ch.GetChange().(type) {
	case *raftv1.Change_PutLevel:
		return &policy.PutLevel{Level: policy.Level(ch.PutLevel.GetLevel())}
	case *raftv1.Change_PutMember:
		m := ch.PutMember.GetMember()
		return &policy.PutMember{Member: record.Member{
			Name: m.GetName(), RaftAddress: m.GetRaftAddress(), APIAddress: m.GetApiAddress(), Since: c.unpackTime(m.GetSince()),
			By: record.Principal(m.GetBy()), Removed: c.unpackTime(m.GetRemoved()), RemovedBy: record.Principal(m.GetRemovedBy()), Why: m.GetWhy(),
		}}
	case *raftv1.Change_RemoveMember:
		return &policy.RemoveMember{Name: ch.RemoveMember.GetName()}
	case *raftv1.Change_MoveLeader:
		return &policy.MoveLeader{To: ch.MoveLeader.GetTo()}
	}
	return nil
}
