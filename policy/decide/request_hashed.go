package decide

import (
	"reflect"

	"github.com/tidegate/tidegate/policy"
)

// A request's digest includes its name and the names of its fields, and must be the same in all
// versions. The rules for hashedNames and hashedFields in package policy apply: a new request gets
// an entry in requestNames and an entry with an empty field list in requestFields, and a new field
// declares its cluster level in its tag. The strings in this file must never change.

//nolint:gochecknoglobals // These tables are built once and never modified.
var (
	requestNames = map[reflect.Type]string{
		reflect.TypeFor[*ApproveRequest]():            "ApproveRequest",
		reflect.TypeFor[*RejectRequest]():             "RejectRequest",
		reflect.TypeFor[*CreateTokenRequest]():        "CreateTokenRequest",
		reflect.TypeFor[*RevokeTokenRequest]():        "RevokeTokenRequest",
		reflect.TypeFor[*RevokeSignInsRequest]():      "RevokeSignInsRequest",
		reflect.TypeFor[*RevokeCertificatesRequest](): "RevokeCertificatesRequest",
		reflect.TypeFor[*EscalateRequest]():           "EscalateRequest",
		reflect.TypeFor[*QuarantineRuleRequest]():     "ConvictRequest",
		reflect.TypeFor[*ReleaseRulesRequest]():       "PardonRequest",
		reflect.TypeFor[*SignalRequest]():             "SignalRequest",
		reflect.TypeFor[*StartRequest]():              "StartRequest",
		reflect.TypeFor[*ExtendRequest]():             "ExtendRequest",
		reflect.TypeFor[*ChangeRequest]():             "ChangeRequest",
		reflect.TypeFor[*WithdrawRequest]():           "WithdrawRequest",
		reflect.TypeFor[*WithdrawAllRequest]():        "WithdrawAllRequest",
		reflect.TypeFor[*ApplyRequest]():              "ApplyRequest",
		reflect.TypeFor[*ExpireRequest]():             "ExpireRequest",
		reflect.TypeFor[*RenewRequest]():              "RenewRequest",
		reflect.TypeFor[*LeaseRequest]():              "LeaseRequest",
		reflect.TypeFor[*FreezeRequest]():             "FreezeRequest",
		reflect.TypeFor[*UnfreezeRequest]():           "UnfreezeRequest",
		reflect.TypeFor[*FinalizeRequest]():           "FinalizeRequest",
		reflect.TypeFor[*JoinRequest]():               "JoinRequest",
		reflect.TypeFor[*RecordRequest]():             "RecordRequest",
		reflect.TypeFor[*RemoveRequest]():             "RemoveRequest",
		reflect.TypeFor[*MoveLeaderRequest]():         "MoveLeaderRequest",
		reflect.TypeFor[*QuarantineRequest]():         "QuarantineRequest",
		reflect.TypeFor[*NoteRequest]():               "NoteRequest",
		reflect.TypeFor[*ReleaseRequest]():            "ReleaseRequest",
		reflect.TypeFor[*CanaryRequest]():             "CanaryRequest",
		reflect.TypeFor[*MailedRequest]():             "MailedRequest",
		reflect.TypeFor[*ReportLinksRequest]():        "ReportLinksRequest",
		reflect.TypeFor[*PlanLinksRequest]():          "PlanLinksRequest",
		reflect.TypeFor[*FilterLinksRequest]():        "FilterLinksRequest",
		reflect.TypeFor[*QueueLettersRequest]():       "QueueLettersRequest",
		reflect.TypeFor[*OffloadRequest]():            "OffloadRequest",
		reflect.TypeFor[*ScrubberRequest]():           "ScrubberRequest",
		reflect.TypeFor[*RemoveExceptionRequest]():    "RemoveExceptionRequest",
		reflect.TypeFor[*AddExceptionRequest]():       "AddExceptionRequest",

		reflect.TypeFor[*TestRulesRequest]():           "TestRulesRequest",
		reflect.TypeFor[*FinishQualificationRequest](): "FinishQualificationRequest",
		reflect.TypeFor[*AskProviderRequest]():         "AskProviderRequest",
		reflect.TypeFor[*ProviderDeliveryRequest]():    "ProviderDeliveryRequest",
		reflect.TypeFor[*SetModeRequest]():             "SetModeRequest",
		reflect.TypeFor[*ReviewUnassignedRequest]():    "ReviewUnassignedRequest",
	}

	requestFields = hashedFieldsByType([]requestLayout{
		{RemoveExceptionRequest{}, ""},
		{AddExceptionRequest{}, ""},
		{TestRulesRequest{}, ""},
		{FinishQualificationRequest{}, ""},
		{SetModeRequest{}, ""},
		{AskProviderRequest{}, ""},
		{ProviderDeliveryRequest{}, ""},
		{ReviewUnassignedRequest{}, ""},
		{ScrubberRequest{}, ""},
		{OffloadRequest{}, ""},
		{ApproveRequest{}, "Mitigation Order BreakGlass Report"},
		{RejectRequest{}, "Mitigation Order"},
		{CreateTokenRequest{}, "Token Lifetime"},
		{RevokeTokenRequest{}, "Name"},
		{RevokeSignInsRequest{}, ""},
		{RevokeCertificatesRequest{}, ""},
		{EscalateRequest{}, "Reports"},
		{QuarantineRuleRequest{}, "Router Key Said"},
		{ReleaseRulesRequest{}, "Router Key"},
		{SignalRequest{}, "Signal"},
		{StartRequest{}, "Targets Match Action Lifetime Groups BreakGlass AtOnce"},
		{ExtendRequest{}, "ID Lifetime"},
		{ChangeRequest{}, "ID Targets Vector Match Action Lifetime BreakGlass AtOnce"},
		{WithdrawRequest{}, "ID"},
		{WithdrawAllRequest{}, "Customer Freeze FreezeFor BreakGlass"},
		{ApplyRequest{}, "Documents Prune AllowRemovals BreakGlass"},
		{ExpireRequest{}, ""},
		{RenewRequest{}, "IDs Attacks"},
		{LeaseRequest{}, ""},
		{FreezeRequest{}, "Duration"},
		{UnfreezeRequest{}, ""},
		{FinalizeRequest{}, "Level"},
		{JoinRequest{}, "Member"},
		{RecordRequest{}, "Members"},
		{RemoveRequest{}, "Name"},
		{MoveLeaderRequest{}, "To"},
		{QuarantineRequest{}, "Source Duration Automatic"},
		{ReleaseRequest{}, "Source"},
		{NoteRequest{}, ""},
		{CanaryRequest{}, "ID Router Borne=Accepted Said"},
		{MailedRequest{}, ""},
		{ReportLinksRequest{}, ""},
		{PlanLinksRequest{}, ""},
		{FilterLinksRequest{}, ""},
		{QueueLettersRequest{}, ""},
	})
)

// requestLayout pairs a request type with the names of the fields that it had in the first version,
// in the order in which they are hashed.
type requestLayout struct {
	request any
	fields  string
}

func hashedFieldsByType(lines []requestLayout) map[reflect.Type][]policy.FieldPlace {
	all := make(map[reflect.Type][]policy.FieldPlace, len(lines))
	for _, line := range lines {
		all[reflect.TypeOf(line.request)] = policy.PlacesOf(line.request, line.fields)
	}
	return all
}

// hashedFieldsOf returns the hashed fields of a request type or of a struct within a request. It
// returns nil for other types.
func hashedFieldsOf(t reflect.Type) []policy.FieldPlace {
	if places, ok := requestFields[t]; ok {
		return places
	}
	return policy.FieldPlaces(t)
}
