package policy_test

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/internal/hashedtest"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestChangeTypeHashNamesAreCompleteAndStable checks that every change type has a name for hashing,
// and that these names stay the same as in earlier builds, such as ace80b3. Otherwise nodes of
// different versions would compute different hashes.
func TestChangeTypeHashNamesAreCompleteAndStable(t *testing.T) {
	t.Parallel()
	// Names are added here and never changed or removed.
	want := strings.Fields(`
		PutDocument DeleteDocument PutMitigation EndMitigation PutAttack PutResult PutOrder PutLease PutFreeze EndFreeze
		PutQuarantine EndQuarantine BeginAudit PutToken RevokeToken PutLevel PutMember RemoveMember MoveLeader PutUnborne
		EndUnborne NoteDifferences RevokeSignIns RevokeCertificate NoteMailed NoteLinkDay PutLinks PutLinkPlan
		PutLinkBlock PutLetter PutScrubberStatus PutException PutMailedAlert PutQualification PutQualificationRun
		PutDetectionMode PutLegacyConfidence PutProviderRequest`)
	hashedtest.CheckNames(t, policy.HashedNames, want, "applyTo")
}

// TestEveryRecordFieldIsHashedOnce checks that every field of each record type, including nested
// structs, is hashed exactly once.
func TestEveryRecordFieldIsHashedOnce(t *testing.T) {
	t.Parallel()
	var types []reflect.Type
	for _, r := range pinnedRecords() {
		types = append(types, reflect.TypeOf(r.value))
	}
	hashedtest.CheckFields(t, policy.FieldPlaces, types)
}

// TestHashedFieldsOfReleasedLevelsAreFixed checks that no hashed field was added to or removed from
// a cluster level that has been released, because released nodes stop at a field that they do not
// know.
func TestHashedFieldsOfReleasedLevelsAreFixed(t *testing.T) {
	t.Parallel()
	hashedtest.CheckReleased(t, "..", policy.HashedFields, false)
}

type pinnedRecord struct {
	value  any
	digest string // as computed by commit ace80b3
}

func pinnedRecords() []pinnedRecord {
	return []pinnedRecord{
		{&policy.MetaRecord{}, "a17e102d13ebdc8f"},
		{&policy.RouteRecord{}, "5d53b66f5e28b9b1"},
		{&policy.PutMitigation{}, "e21f432a941b1245"},
		{&policy.PutAttack{}, "aa42d40607f18226"},
		{&policy.PutResult{}, "290169410949902a"},
		{&policy.PutOrder{}, "e3b3eb08fdc5cb8f"},
		{&policy.PutFreeze{}, "bfaf43c61c528d5d"},
		{&policy.PutQuarantine{}, "7810d26fbac4c1f4"},
		{&policy.AuditRecord{}, "dc82ef278c6439ff"},
		{&policy.PutToken{}, "bb0c56614b446be2"},
		{&policy.PutMember{}, "8f99a212110dabeb"},
		{&policy.PutQuarantinedRule{}, "fa42188348a88bbf"},
		{&inventory.Customer{}, "e64cda5463fb7331"},
		{&inventory.ProtectedBlock{}, "1d5ec7c1de38a4c1"},
		{&inventory.Router{}, "8f334c47bfee1fce"},
		{&inventory.Policy{}, "27a5856941ce4547"},
		{&inventory.Safeguards{}, "4536d4f35aa941ba"},
		{&inventory.Detector{}, "5534b0caef9f1e2b"},
	}
}

// TestRecordDigestsAreStableAcrossVersions checks record digests against fixed values, because
// nodes of different versions compare their state digests.
func TestRecordDigestsAreStableAcrossVersions(t *testing.T) {
	t.Parallel()
	for _, r := range pinnedRecords() {
		v := reflect.ValueOf(r.value).Elem()
		hashedtest.Fill(t, policy.FieldPlaces, v, "")
		if got := fmt.Sprintf("%.8x", sha256.Sum256(policy.AppendValue(nil, v))); got != r.digest {
			t.Errorf("%s: digest %s, want %s", v.Type(), got, r.digest)
		}
	}
}
