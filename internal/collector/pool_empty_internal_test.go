package collector

import "testing"

// TestPoolWithoutURLsUsesAttachedCollector checks a node whose config file names no flow store.
func TestPoolWithoutURLsUsesAttachedCollector(t *testing.T) {
	keys := memberKeys(t, t.TempDir(), "n1")
	b, q := collectorWithFlow(t, "flows/b", noon)
	p := NewPool(PoolConfig{Keys: keys.Client, Trusts: func(string) bool { return true }})
	if got, err := p.Sample(t.Context(), q); err == nil || !p.Absent() {
		t.Errorf("without a collector: Sample() = %v, %v and Absent() = %t; want an error and true", got, err, p.Absent())
	}
	if err := attach(t, p, b, keys); err != nil {
		t.Fatal(err)
	}
	if got, err := p.Sample(t.Context(), q); err != nil || len(got.Records) != 1 || p.Absent() {
		t.Errorf("with a collector: Sample() = %v, %v and Absent() = %t; want one record and false", got, err, p.Absent())
	}
}
