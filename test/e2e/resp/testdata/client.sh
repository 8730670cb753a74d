for mode in -2 -3 -c; do
	redis-cli -h "$1" -p "$2" $mode --csv CL.THROTTLE "cli$mode" 15 30 60
done
