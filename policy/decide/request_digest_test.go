package decide

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/internal/hashedtest"
)

// TestRequestNamesAreCompleteAndStable checks that every request type has a name and that the names
// are stable. They are part of the request digests, which nodes of older versions also compute.
func TestRequestNamesAreCompleteAndStable(t *testing.T) {
	t.Parallel()
	// Names are added here and never changed or removed.
	want := strings.Fields(`
		RevokeSignInsRequest ApproveRequest RejectRequest CreateTokenRequest RevokeTokenRequest EscalateRequest
		ConvictRequest PardonRequest SignalRequest StartRequest ExtendRequest WithdrawRequest WithdrawAllRequest
		ApplyRequest ExpireRequest RenewRequest LeaseRequest FreezeRequest UnfreezeRequest FinalizeRequest JoinRequest
		RecordRequest RemoveRequest MoveLeaderRequest QuarantineRequest ReleaseRequest CanaryRequest ChangeRequest NoteRequest
		RevokeCertificatesRequest ReviewUnassignedRequest MailedRequest ReportLinksRequest PlanLinksRequest FilterLinksRequest
		QueueLettersRequest ScrubberRequest RemoveExceptionRequest AddExceptionRequest OffloadRequest TestRulesRequest FinishQualificationRequest
		SetModeRequest AskProviderRequest ProviderDeliveryRequest`)
	hashedtest.CheckNames(t, requestNames, want, "IsRequest")
}

// TestEveryRequestFieldIsHashedOnce checks that each field of each request type enters the
// request's digest exactly once.
func TestEveryRequestFieldIsHashedOnce(t *testing.T) {
	t.Parallel()
	hashedtest.CheckFields(t, hashedFieldsOf, slices.Collect(maps.Keys(requestNames)))
}

// TestRequestFieldsOfReleasedLevelsAreStable checks that the request fields hashed at already
// released cluster levels have not changed.
func TestRequestFieldsOfReleasedLevelsAreStable(t *testing.T) {
	t.Parallel()
	hashedtest.CheckReleased(t, "../..", requestFields, true)
}

// TestRequestDigestsAreStableAcrossVersions checks the digests of empty and filled requests,
// because a retried write may reach a node of another version. RenewRequest has no row, because
// clients never send it.
func TestRequestDigestsAreStableAcrossVersions(t *testing.T) {
	t.Parallel()
	// The values are the first 8 bytes of the digest of the zero request, and of the request after
	// hashedtest.Fill has given its fields deterministic values.
	for _, tt := range []struct {
		request     Request
		empty, full string // as computed by commit ace80b3
	}{
		{&ApproveRequest{}, "3f96e423ac0a4c80", "bfe1f759d341948c"},
		{&RejectRequest{}, "c9a23149c3f1f70d", "b1155e158afeef3b"},
		{&CreateTokenRequest{}, "5403d3442104dba9", "eb3ef6381305d7bf"},
		{&RevokeTokenRequest{}, "84a94e3091a0c511", "4b71d8ec84c7142a"},
		{&EscalateRequest{}, "05b677e68ebdf144", "94c3238e52109a91"},
		{&QuarantineRuleRequest{}, "426abfe25ab55a79", "538bc21b39eeb896"},
		{&ReleaseRulesRequest{}, "5483d1cb73b438f2", "ebda376bf87c2d81"},
		{&SignalRequest{}, "35b5ac3e8d9fef21", "769052936c4d7ae8"},
		{&StartRequest{}, "71e2d9c85e81f13b", "72aa02ca0f2aa69f"},
		{&ExtendRequest{}, "e6a07f8baea00de4", "2ea52282e703b392"},
		{&WithdrawRequest{}, "2faad8368e37a8f0", "32265b07b4a099df"},
		{&WithdrawAllRequest{}, "00775382e84f5500", "b0c3a714e91df04c"},
		{&ApplyRequest{}, "950be2f9b533e68a", "b9bb9e1f58197da2"},
		{&ExpireRequest{}, "57b9dac27e7b4e3a", "57b9dac27e7b4e3a"},
		{&LeaseRequest{}, "9c143ec7f96849b1", "9c143ec7f96849b1"},
		{&FreezeRequest{}, "98fd06f649b41d89", "80de0101622b9ba7"},
		{&UnfreezeRequest{}, "25794ca256fc910a", "25794ca256fc910a"},
		{&FinalizeRequest{}, "32d54d3d61fac28e", "5e5fa183240f4f8a"},
		{&JoinRequest{}, "d7238f21098329c4", "3e5c08d999909de6"},
		{&RecordRequest{}, "c411ebe501dd1d0d", "ce63383aa272c19f"},
		{&RemoveRequest{}, "c38e5c4ac3b289b8", "01461281c1eabf68"},
		{&MoveLeaderRequest{}, "f3491f9168e1707c", "bd46cfa1ffb5c480"},
		{&QuarantineRequest{}, "683f5903c4c4b6b2", "000383224e702a16"},
		{&ReleaseRequest{}, "cdeaf26706ab4584", "1aece99c0bc68738"},
		{&CanaryRequest{}, "6cbc264bfaffb930", "0576e3f8ffda0542"},
	} {
		v := reflect.ValueOf(tt.request).Elem()
		empty, err := RequestDigest(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		hashedtest.Fill(t, hashedFieldsOf, v, "")
		full, err := RequestDigest(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		if got := [2]string{fmt.Sprintf("%.8x", empty), fmt.Sprintf("%.8x", full)}; got != [2]string{tt.empty, tt.full} {
			t.Errorf("%s: digests %s, want %s and %s", v.Type(), got, tt.empty, tt.full)
		}
	}
}

// TestEmptyNewerFieldDoesNotChangeDigest checks that a field with a level tag is included in the
// hashed JSON only if it is set.
func TestEmptyNewerFieldDoesNotChangeDigest(t *testing.T) {
	t.Parallel()
	type detector struct {
		Name string
		Note string `level:"3,Notes"`
	}
	later := policy.PlacesOf(detector{}, "Name")
	for note, want := range map[string]string{"": `{"Name":"fnm"}`, "x": `{"Name":"fnm","Notes":"x"}`} {
		got, err := appendJSONObject(nil, later, reflect.ValueOf(detector{"fnm", note}))
		if err != nil || string(got) != want {
			t.Errorf("appendJSONObject with note %q = %s, %v, want %s", note, got, err, want)
		}
	}
}
