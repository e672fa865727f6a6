package policy

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// The audit chain, the State digest and the request digest hash the names of changes, requests and
// fields. All versions must compute the same hashes, or nodes that differ only in version would
// disagree. This file therefore fixes the hashed names and their order, independently of the Go
// names and of the positions of the fields in their structs.
//
// A new change type needs a line in hashedNames, and a new struct needs a line with an empty field
// list in hashedFields. Requests are listed in package decide.
//
// A new field goes at the end of its struct and declares its cluster level in a tag, such as
// `level:"4"`. The level must be one that no release has yet, because released nodes stop at an
// unknown field. A document that sets the field is refused in a cluster below that level. The field
// is hashed only if it is not zero, so older data keeps its digest. If the field is renamed later,
// the tag keeps the hashed name: `level:"4,OldName"`.
//
// The field lists in hashedFields name the original fields, which predate level tags. The lists
// never change, except that a field that is renamed in Go is written as "OldName=NewName". A field
// must never be removed from its struct or moved, because old logs refer to it by position and
// older nodes hash it.

//nolint:gochecknoglobals // These tables are built once and are read-only.
var (
	hashedNames = map[reflect.Type]string{
		reflect.TypeFor[*PutDocument]():        "PutDocument",
		reflect.TypeFor[*DeleteDocument]():     "DeleteDocument",
		reflect.TypeFor[*PutMitigation]():      "PutMitigation",
		reflect.TypeFor[*EndMitigation]():      "EndMitigation",
		reflect.TypeFor[*PutAttack]():          "PutAttack",
		reflect.TypeFor[*PutResult]():          "PutResult",
		reflect.TypeFor[*PutOrder]():           "PutOrder",
		reflect.TypeFor[*PutLease]():           "PutLease",
		reflect.TypeFor[*PutFreeze]():          "PutFreeze",
		reflect.TypeFor[*EndFreeze]():          "EndFreeze",
		reflect.TypeFor[*PutQuarantine]():      "PutQuarantine",
		reflect.TypeFor[*EndQuarantine]():      "EndQuarantine",
		reflect.TypeFor[*BeginAudit]():         "BeginAudit",
		reflect.TypeFor[*PutToken]():           "PutToken",
		reflect.TypeFor[*RevokeToken]():        "RevokeToken",
		reflect.TypeFor[*PutLevel]():           "PutLevel",
		reflect.TypeFor[*PutMember]():          "PutMember",
		reflect.TypeFor[*RemoveMember]():       "RemoveMember",
		reflect.TypeFor[*MoveLeader]():         "MoveLeader",
		reflect.TypeFor[*PutQuarantinedRule](): "PutUnborne",
		reflect.TypeFor[*EndQuarantinedRule](): "EndUnborne",
		reflect.TypeFor[*NoteDifferences]():    "NoteDifferences",
		reflect.TypeFor[*RevokeSignIns]():      "RevokeSignIns",
		reflect.TypeFor[*RevokeCertificate]():  "RevokeCertificate",
		reflect.TypeFor[*NoteMailed]():         "NoteMailed",
		reflect.TypeFor[*NoteLinkDay]():        "NoteLinkDay",
		reflect.TypeFor[*PutLinks]():           "PutLinks",
		reflect.TypeFor[*PutLinkPlan]():        "PutLinkPlan",
		reflect.TypeFor[*PutLinkBlock]():       "PutLinkBlock",
		reflect.TypeFor[*PutLetter]():          "PutLetter",
		reflect.TypeFor[*PutScrubberStatus]():  "PutScrubberStatus",
		reflect.TypeFor[*PutException]():       "PutException",
		reflect.TypeFor[*PutMailedAlert]():     "PutMailedAlert",

		reflect.TypeFor[*PutProviderRequest]():  "PutProviderRequest",
		reflect.TypeFor[*PutQualification]():    "PutQualification",
		reflect.TypeFor[*PutQualificationRun](): "PutQualificationRun",
		reflect.TypeFor[*PutDetectionMode]():    "PutDetectionMode",
		reflect.TypeFor[*PutLegacyConfidence](): "PutLegacyConfidence",
	}

	hashedFields = buildFieldPlaces([]fieldOrder{
		{MetaRecord{}, "Index At LeaseAt NextID NextOrder Level Count"},
		{RouteRecord{}, "Key Changed"},
		{PutDocument{}, "Document"},
		{PutMitigation{}, "Mitigation"},
		{PutAttack{}, "Attack"},
		{PutResult{}, "Result"},
		{PutOrder{}, "Order"},
		{PutFreeze{}, "Freeze"},
		{PutQuarantine{}, "Quarantine"},
		{PutToken{}, "Token"},
		{PutMember{}, "Member"},
		{RevokeSignIns{}, ""},
		{RevokeCertificate{}, ""},
		{PutQuarantinedRule{}, "Unborne=Rule"},

		{record.Mitigation{}, "ID Customer Origin Policy Vector Source Targets Variants Action Cut Rules Notes Groups Lifetime Created Expires By " +
			"Reason NearMisses Causes MoreCauses Ladder Step StepSince Matches Blocked History Quiet Relax Pulses EndsAt Services Reported " +
			"Confidence Awaits ApprovedBy ApprovedAt BreakGlassUntil Capped Canary Phase End EndedAt EndedBy EndNote Changed"},
		{attack.Action{}, "Kind Rate Packets Target Address Copy DSCP Sample Continue"},
		{inventory.Step{}, "Action After MinConfidence Mode"},
		{record.Cut{}, "Pieces Exempt Rounded Unprotected"},
		{space.Exemption{}, "Prefix Kind Name"},
		{record.PendingApproval{}, "Kind Step Lifetime Why By At Until"},
		{record.Canary{}, "Router For Until"},
		{record.Hold{}, ""},
		{record.Overlap{}, ""},
		{record.KeptStep{}, ""},
		{record.Cause{}, "Source AttackID Since"},
		{record.Event{}, "At Index What By Code Text"},
		{record.NearMiss{}, "Policy Why"},
		{record.Notice{}, ""},
		{reason.Reason{}, "Code Text"},
		{record.Attack{}, "Source AttackID Seq Digest Mitigation Ended Unanswered At Targets Vector Confidence"},
		{record.AttackSignatures{}, ""},
		{record.Withdrawal{}, ""},
		{record.Exception{}, ""},
		{PutException{}, ""},
		{record.ExceptionBounds{}, ""},
		{record.MailedAlert{}, ""},
		{PutMailedAlert{}, ""},
		{record.ProviderRequest{}, ""},
		{record.ProviderDelivery{}, ""},
		{PutProviderRequest{}, ""},
		{record.Qualification{}, ""},
		{record.CheckResult{}, ""},
		{PutQualification{}, ""},
		{record.QualificationRun{}, ""},
		{PutQualificationRun{}, ""},
		{PutDetectionMode{}, ""},
		{PutLegacyConfidence{}, ""},
		{Result{}, "RequestID By Digest Index At Verdict Mitigations"},
		{record.Verdict{}, "Kind Reason Mitigation RetryAfter Approval"},
		{record.PendingRequest{}, "ID Kind Customer UpTo Documents Prune Effect By Reason At Until Why Status DecidedBy DecidedAt Note Changed"},
		{record.RequestScope{}, "Ended Added Changed Removed Removals"},
		{record.Freeze{}, "By Reason Since Until"},
		{record.Quarantine{}, "Source By Reason Since Until Automatic"},
		{AuditRecord{}, "Seq Index At By RequestID Reason Kinds Objects More Digest Prev Hash"},
		{AuditKind{}, "Kind Count"},
		{record.Token{}, "Name Role Customer Source PerSecond Hash By Reason Created Expires Revoked RevokedBy"},
		{record.Member{}, "Name RaftAddress APIAddress Since By Removed RemovedBy Why"},
		{QuarantinedRule{}, "Router Key Said By Since Until"},

		{inventory.DocumentRef{}, "Kind Name"},
		{inventory.Customer{}, "ID Name Official Within Links Tags Contacts MaxMitigations Services MaxRules Mitigation ManualVectors SelfService"},
		{inventory.Link{}, "Prefix PE Interface Block State"},
		{inventory.Mail{}, ""},
		{inventory.Circuit{}, ""},
		{inventory.Port{}, ""},
		{inventory.Detection{}, ""},
		{attack.Service{}, "Prefixes Protocol Ports Note"},
		{inventory.ProtectedBlock{}, "Name Kind Prefixes Note"},
		{inventory.Router{}, "Name Address Port ASN Group Families Validation Profile MaxPrefix RulesPerSecond PasswordSecret TTLSecurity Multihop " +
			"Carries DiscardIPv4 DiscardIPv6 AcceptUntested MaxEntries"},
		{inventory.Policy{}, "Name Priority Vectors Customers Sources Tags MinRate MinPackets MinConfidence When Mode MatchOn MaxMatches " +
			"MaxMitigations MaxPerHour Aggregate Quorum Action Ladder Quiet Relax Lifetime Groups"},
		{inventory.Aggregate{}, "MinTargets MinShare WidestIPv4 WidestIPv6"},
		{inventory.Safeguards{}, "Name WidestIPv4 WidestIPv6 MaxPieces MaxMitigations DefaultLifetime MaxLifetime MaxRemovedLinksPercent " +
			"ShortestRTBHIPv4 ShortestRTBHIPv6 MaxRTBHRoutes ApprovalTimeout ApprovalAddresses ApprovalWithdrawals ApprovalRemovals " +
			"BreakGlassLifetime CanaryTime CanaryRouter Widest MinConfidence MaxRules OperatorShare SourceShare MaxStartsPerMinute " +
			"MaxStartsPerMinutePerSource MaxRulesPerMinute Quarantine"},
		{inventory.WidestByAction{}, "Discard Rate Redirect RTBH Mark"},
		{inventory.Widths{}, "IPv4 IPv6"},
		{inventory.ConfidenceByAction{}, "Discard Rate Redirect RTBH Mark"},
		{inventory.QuarantineThresholds{}, "WrongTargets SeqConflicts TooFastMinutes Duration"},
		{inventory.Detector{}, "Name Trust Note"},
		{inventory.Upstream{}, ""},
		{inventory.UpstreamRouter{}, ""},
		{inventory.UpstreamClass{}, ""},
		{inventory.Scrubber{}, ""},
		{inventory.ScrubberTarget{}, ""},
		{inventory.HealthCheck{}, ""},
		{inventory.Profile{}, ""},
		{inventory.Network{}, ""},
		{PutScrubberStatus{}, ""},
		{record.ScrubberStatus{}, ""},
		{record.Diversion{}, ""},
		{record.Offload{}, ""},
		{record.MergedRule{}, ""},
		{record.Coverage{}, ""},
		{record.BaselineCheck{}, ""},
		{record.Arrival{}, ""},
		{record.ScrubberCheck{}, ""},
		{record.DiversionRate{}, ""},

		{flowspec.Rule{}, "Match Actions"},
		{flowspec.Match{}, "Family Components"},
		{flowspec.Component{}, "Type Prefix Offset Ops"},
		{flowspec.Op{}, "Flags Value"},
		{flowspec.Range{}, "Lo Hi"},
		{flowspec.Action{}, "Type ASN Rate Continue Sample DSCP Target Address Copy"},
		{flowspec.RouteTarget{}, "Form ASN Address Local"},

		{record.AttackReport{}, "ID At Confidence Source"},
		{record.LinkLoad{}, ""},
		{attack.Signal{}, "Source AttackID Seq Kind Targets Vector Protocols SourcePorts DestinationPorts PacketLengths SourcePrefixes " +
			"BitsPerSecond PacketsPerSecond Confidence DetectedAt Drill"},
		{attack.Estimate{}, ""},
		{attack.Signature{}, ""},
		{attack.Proposal{}, ""},
		{attack.LimitShare{}, ""},
		{record.Mailed{}, ""},
		{record.NoticeKey{}, ""},

		{NoteLinkDay{}, ""},
		{PutLinks{}, ""},
		{PutLinkPlan{}, ""},
		{PutLinkBlock{}, ""},
		{PutLetter{}, ""},
		{links.Report{}, ""},
		{links.Use{}, ""},
		{links.Unknown{}, ""},
		{links.Change{}, ""},
		{links.Group{}, ""},
		{links.Record{}, ""},
		{links.Span{}, ""},
		{links.Sent{}, ""},
		{links.Stray{}, ""},
		{links.Plan{}, ""},
		{links.Block{}, ""},
		{links.Stamp{}, ""},
		{links.Letter{}, ""},
		{links.Attack{}, ""},
	})
)

// fieldOrder pairs a struct type with the space-separated names of its original fields, in the
// order in which they are hashed.
type fieldOrder struct {
	zeroValue any
	fields    string
}

// FieldPlace describes the position, hashed name and cluster level of a struct field.
type FieldPlace struct {
	// Number is the 1-based position among the hashed fields. It is the same in all versions.
	Number int
	Index  int    // field index in the Go struct
	Name   string // name used for hashing
	Level  Level  // required cluster level; 0 if none
	// containsLevel is true if the field, or a field nested in it, may have a level tag. It lets
	// LevelOf skip the other fields, which matters because LevelOf runs for every decision and a
	// mitigation is large.
	containsLevel bool
}

// FieldPlaces returns the fields of a struct type that is part of a record, in the order in which
// they are hashed. It returns nil for other types.
func FieldPlaces(t reflect.Type) []FieldPlace { return hashedFields[t] }

func buildFieldPlaces(orders []fieldOrder) map[reflect.Type][]FieldPlace {
	all := make(map[reflect.Type][]FieldPlace, len(orders))
	for _, o := range orders {
		all[reflect.TypeOf(o.zeroValue)] = PlacesOf(o.zeroValue, o.fields)
	}
	for t, places := range all {
		for i, p := range places {
			places[i].containsLevel = p.Level > 0 || containsLevelTag(all, t.Field(p.Index).Type)
		}
	}
	return all
}

// containsLevelTag reports whether a value of type t may contain a field with a level tag.
func containsLevelTag(all map[reflect.Type][]FieldPlace, t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface:
		return true
	case reflect.Pointer, reflect.Slice:
		return containsLevelTag(all, t.Elem())
	default:
		return slices.ContainsFunc(all[t], func(p FieldPlace) bool { return p.Level > 0 || containsLevelTag(all, t.Field(p.Index).Type) })
	}
}

// PlacesOf returns the hashed fields of the struct that is passed as the first argument. The
// original fields come first, as named in the second argument in the format of hashedFields. The
// fields with a level tag follow in declaration order. PlacesOf panics on an invalid list or tag,
// so that the mistake stops every test and program at initialisation.
func PlacesOf(of any, fields string) []FieldPlace {
	t := reflect.TypeOf(of)
	places := []FieldPlace{}
	end := 0 // highest index of an original field
	for word := range strings.FieldsSeq(fields) {
		name, field, renamed := strings.Cut(word, "=")
		if !renamed {
			field = name
		}
		f, ok := t.FieldByName(field)
		if !ok {
			panic(fmt.Sprintf("hashedFields: %s has no field %s: keep it, since old logs have it; if it was renamed, write %s=NewName", t, field, name))
		}
		places = append(places, FieldPlace{Number: len(places) + 1, Index: f.Index[0], Name: name})
		end = max(end, f.Index[0])
	}
	for i := range t.NumField() {
		f := t.Field(i)
		tag, tagged := f.Tag.Lookup("level")
		old := slices.ContainsFunc(places, func(p FieldPlace) bool { return p.Index == i })
		switch {
		case old && tagged:
			panic(fmt.Sprintf("%s.%s is part of the original log format: remove its level tag", t, f.Name))
		case old || !f.IsExported() || f.Tag.Get("json") == "-":
			continue
		case i < end:
			panic(fmt.Sprintf("%s.%s is new: move it to the end of the struct", t, f.Name))
		}
		digits, name, renamed := strings.Cut(tag, ",")
		if !renamed {
			name = f.Name
		}
		level, err := strconv.ParseUint(digits, 10, 32)
		validLevel := err == nil && Level(level) >= LevelRelease && Level(level) <= LevelMax
		if !validLevel || name == "" {
			panic(fmt.Sprintf("%s.%s has no valid level tag: add `level:\"%d\"`; a newer level must first be declared in policy/level.go",
				t, f.Name, LevelMax))
		}
		places = append(places, FieldPlace{Number: len(places) + 1, Index: i, Name: name, Level: Level(level)})
	}
	return places
}
