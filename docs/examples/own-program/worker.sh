# Finishes the waiting jobs. Like many workers, it exits when its database is away.
while psql -qc 'update jobs set done = true where not done'; do
    sleep 0.5
done
exit 1
