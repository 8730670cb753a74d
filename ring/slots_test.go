package ring

import "testing"

// The slots are those that CLUSTER KEYSLOT of Redis returns.
func TestSlots(t *testing.T) {
	for key, want := range map[string]int{
		"": 0, "123456789": 0x31c3, "foo": 12182, "{foo}:posts": 12182, "a{foo}{bar}": 12182,
		"foo{}{bar}": 8363, "foo{{bar}}zap": 4015, "{foo": 13308, "\xff\x00": 1023,
	} {
		if got := Slot(key); got != want {
			t.Errorf("Slot(%q) = %d, want %d", key, got, want)
		}
	}
}

// Stored buckets and other nodes rely on these partitions.
func TestPartitionsOfSlots(t *testing.T) {
	if got := Partition("redis slots db 3", "{foo}:posts"); got != 3043 {
		t.Errorf("the partition of slot 12182 is %d", got)
	}
	var slots [Partitions]int
	for slot := range Slots {
		slots[OfSlot(slot)]++
	}
	for partition, n := range slots {
		if n != 4 && n != 5 {
			t.Errorf("partition %d has %d slots", partition, n)
		}
	}
}
