package format

import "testing"

// TestLegacyTextsKeepTheirWording pins the texts that existing records or other versions contain.
// Writers and readers share the constants, so a round trip would not reveal a rewording.
func TestLegacyTextsKeepTheirWording(t *testing.T) {
	tests := []struct{ got, want string }{
		{DrillPrefix, "drill: "},
		{OptionsSeparator, ". Options: "},
		{NoticeKindsSeparator, ": "},
		{OnLinkPrefix, "from "},
		{AuditMailed, "mail to customers"},
		{AuditEscalated, "the attack outlasts the step"},
		{AuditExpired, "lifetime, hold-down time or limit over"},
		{AuditRenewed, "still reported"},
	}
	for _, tt := range tests {
		if tt.got != tt.want {
			t.Errorf("text = %q, want %q", tt.got, tt.want)
		}
	}
}
