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
	"github.com/tidegate/tidegate/policy/space"
)

// The audit chain, the digest of a State and the digest of a request hash the names of changes, requests and fields. All
// versions must hash the same, or nodes that differ only in version would not agree. So it is stated here what is hashed,
// whatever a type or field is called in Go and wherever it stands in its struct.
//
// A new change has a line in hashedNames; a new struct has an empty line in hashedFields. Requests have theirs in package decide.
//
// A new field has its level in its tag, at the end of its struct: `level:"4"`. That is the level of the log that it needs, one that no
// release has yet, since nodes of a release stop at a field that they do not know. A document with a value in the field is refused in a
// cluster below the level. The field is hashed only when it is not zero, so what was written before it keeps its digest. If it is renamed
// later, the tag keeps the name that is hashed: `level:"4,OldName"`.
//
// The lines of hashedFields hold the fields of the first logs, which have no level. They never change, but for a field that is renamed in
// Go: "OldName=NewName". No field is ever removed from its struct or moved: old logs have it, by its place, and older nodes hash it.

//nolint:gochecknoglobals // Tables, made once; nobody writes to them.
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

		reflect.TypeFor[*PutQualification]():    "PutQualification",
		reflect.TypeFor[*PutQualificationRun](): "PutQualificationRun",
		reflect.TypeFor[*PutDetectionMode]():    "PutDetectionMode",
		reflect.TypeFor[*PutLegacyConfidence](): "PutLegacyConfidence",
	}

	hashedFields = placesOfAll([]fieldOrder{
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

		{Mitigation{}, "ID Customer Origin Policy Vector Source Targets Variants Action Cut Rules Notes Groups Lifetime Created Expires By " +
			"Reason NearMisses Causes MoreCauses Ladder Step StepSince Matches Blocked History Quiet Relax Pulses EndsAt Services Reported " +
			"Confidence Awaits ApprovedBy ApprovedAt BreakGlassUntil Capped Canary Phase End EndedAt EndedBy EndNote Changed"},
		{attack.Action{}, "Kind Rate Packets Target Address Copy DSCP Sample Continue"},
		{inventory.Step{}, "Action After MinConfidence Mode"},
		{Cut{}, "Pieces Exempt Rounded Unprotected"},
		{space.Exemption{}, "Prefix Kind Name"},
		{PendingApproval{}, "Kind Step Lifetime Why By At Until"},
		{Canary{}, "Router For Until"},
		{Hold{}, ""},
		{Overlap{}, ""},
		{KeptStep{}, ""},
		{Cause{}, "Source AttackID Since"},
		{Event{}, "At Index What By Code Text"},
		{NearMiss{}, "Policy Why"},
		{Notice{}, ""},
		{reason.Reason{}, "Code Text"},
		{Attack{}, "Source AttackID Seq Digest Mitigation Ended Unanswered At Targets Vector Confidence"},
		{AttackSignatures{}, ""},
		{Withdrawal{}, ""},
		{Exception{}, ""},
		{PutException{}, ""},
		{ExceptionBounds{}, ""},
		{MailedAlert{}, ""},
		{PutMailedAlert{}, ""},
		{Qualification{}, ""},
		{CheckResult{}, ""},
		{PutQualification{}, ""},
		{QualificationRun{}, ""},
		{PutQualificationRun{}, ""},
		{PutDetectionMode{}, ""},
		{PutLegacyConfidence{}, ""},
		{Result{}, "RequestID By Digest Index At Verdict Mitigations"},
		{Verdict{}, "Kind Reason Mitigation RetryAfter Approval"},
		{PendingRequest{}, "ID Kind Customer UpTo Documents Prune Effect By Reason At Until Why Status DecidedBy DecidedAt Note Changed"},
		{RequestScope{}, "Ended Added Changed Removed Removals"},
		{Freeze{}, "By Reason Since Until"},
		{Quarantine{}, "Source By Reason Since Until Automatic"},
		{AuditRecord{}, "Seq Index At By RequestID Reason Kinds Objects More Digest Prev Hash"},
		{AuditKind{}, "Kind Count"},
		{Token{}, "Name Role Customer Source PerSecond Hash By Reason Created Expires Revoked RevokedBy"},
		{Member{}, "Name RaftAddress APIAddress Since By Removed RemovedBy Why"},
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
		{PutScrubberStatus{}, ""},
		{ScrubberStatus{}, ""},
		{Diversion{}, ""},
		{Offload{}, ""},
		{ScrubberCheck{}, ""},
		{DiversionRate{}, ""},

		{flowspec.Rule{}, "Match Actions"},
		{flowspec.Match{}, "Family Components"},
		{flowspec.Component{}, "Type Prefix Offset Ops"},
		{flowspec.Op{}, "Flags Value"},
		{flowspec.Range{}, "Lo Hi"},
		{flowspec.Action{}, "Type ASN Rate Continue Sample DSCP Target Address Copy"},
		{flowspec.RouteTarget{}, "Form ASN Address Local"},

		{AttackReport{}, "ID At Confidence Source"},
		{LinkLoad{}, ""},
		{attack.Signal{}, "Source AttackID Seq Kind Targets Vector Protocols SourcePorts DestinationPorts PacketLengths SourcePrefixes " +
			"BitsPerSecond PacketsPerSecond Confidence DetectedAt Drill"},
		{attack.Estimate{}, ""},
		{attack.Signature{}, ""},
		{attack.Proposal{}, ""},
		{attack.LimitShare{}, ""},
		{Mailed{}, ""},
		{NoticeKey{}, ""},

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

// fieldOrder is a struct and the names of its fields in the first logs, in the order in which they are hashed.
type fieldOrder struct {
	of     any
	fields string
}

// FieldPlace is where a field is kept.
type FieldPlace struct {
	Number int    // its place among the fields that are hashed, from 1; the same in all versions
	Index  int    // in the struct
	Name   string // that is hashed
	Level  Level  // that it needs; 0: none
	// levelled: the field, or one within its value, has a level. Each decision asks for its level, and a mitigation is large.
	levelled bool
}

// FieldPlaces returns the fields of a struct that is part of a record, in the order in which they are hashed; nil for another type.
func FieldPlaces(t reflect.Type) []FieldPlace { return hashedFields[t] }

func placesOfAll(orders []fieldOrder) map[reflect.Type][]FieldPlace {
	all := make(map[reflect.Type][]FieldPlace, len(orders))
	for _, o := range orders {
		all[reflect.TypeOf(o.of)] = PlacesOf(o.of, o.fields)
	}
	for t, places := range all {
		for i, p := range places {
			places[i].levelled = p.Level > 0 || hasLevel(all, t.Field(p.Index).Type)
		}
	}
	return all
}

// hasLevel reports whether a value of a type may have a field with a level.
func hasLevel(all map[reflect.Type][]FieldPlace, t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface:
		return true
	case reflect.Pointer, reflect.Slice:
		return hasLevel(all, t.Elem())
	default:
		return slices.ContainsFunc(all[t], func(p FieldPlace) bool { return p.Level > 0 || hasLevel(all, t.Field(p.Index).Type) })
	}
}

// PlacesOf returns the hashed fields of a struct: those of the first logs, written as in hashedFields, and behind them those with a level,
// as they stand in the struct. It panics at a line or a tag that is wrong, which no test and no program gets past.
func PlacesOf(of any, fields string) []FieldPlace {
	t := reflect.TypeOf(of)
	places := []FieldPlace{}
	end := 0 // of the fields of the first logs in the struct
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
			panic(fmt.Sprintf("%s.%s is in the first logs: remove its level", t, f.Name))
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
			panic(fmt.Sprintf("%s.%s has no valid level: write `level:\"%d\"` behind it; a newer level has a line in policy/level.go first", t, f.Name, LevelMax))
		}
		places = append(places, FieldPlace{Number: len(places) + 1, Index: i, Name: name, Level: Level(level)})
	}
	return places
}
