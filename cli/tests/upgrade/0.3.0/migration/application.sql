-- What both servers have before the scripts run. Only the publisher gets the tables.
CREATE ROLE app;
ALTER DATABASE released OWNER TO app;
CREATE ROLE released LOGIN PASSWORD 'example';
COMMENT ON ROLE released IS 'of the administrator';
GRANT CREATE ON DATABASE released TO released;
-- On the publisher:
SET ROLE app;
CREATE TABLE item (id serial PRIMARY KEY, name text);
CREATE TABLE tag (item int);
CREATE TABLE chosen (item int);
ALTER TABLE chosen REPLICA IDENTITY FULL;
GRANT SELECT ON item TO released;
INSERT INTO item (name) VALUES ('one');
