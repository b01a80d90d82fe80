-- Extends partitions with ten UPDATEs.

-- Transaction i:
FOR k IN 1..10 LOOP
    a := pick(20000);
    UPDATE p SET amount = amount + 1 WHERE id = a;
END LOOP;
